//! The Java class of an exception, which determines how Kafka's tools report the error.

use std::fmt;

use ottla_types::ErrorCode;

/// The class of an [`Exception`](super::Exception). It is displayed as its full Java name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// An invalid argument. Some tools print their usage after such an exception.
    IllegalArgument,
    /// A string that cannot be parsed as a number.
    NumberFormat,
    /// A file that does not exist.
    NoSuchFile,
    /// An error that needs no stack trace.
    Terse,
    /// An error from joptsimple, the option parser of Kafka's tools. Holds the class name within that
    /// package.
    OptionParser(&'static str),
    /// The exception of one of Kafka's error codes.
    Code(ErrorCode),
    /// Any other class, by its fully qualified name. It gets no special handling.
    Other(&'static str),
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::IllegalArgument => f.write_str("java.lang.IllegalArgumentException"),
            Self::NumberFormat => f.write_str("java.lang.NumberFormatException"),
            Self::NoSuchFile => f.write_str("java.nio.file.NoSuchFileException"),
            Self::Terse => f.write_str("org.apache.kafka.tools.TerseException"),
            Self::OptionParser(name) => write!(f, "joptsimple.{name}"),
            Self::Code(code) => write!(f, "org.apache.kafka.common.{}", code.java_class()),
            Self::Other(name) => f.write_str(name),
        }
    }
}
