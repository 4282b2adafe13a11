//! Errors in the form in which Kafka's Java tools print them: exception class, message and cause.
//!
//! Scripts search the output of Kafka's tools for these strings, so the tools model their errors as Java
//! exceptions, and wrap them in the same outer exceptions as the Java code does.

mod class;
mod client;

use ottla_client::Error;
use ottla_types::ErrorCode;

pub(crate) use self::class::Class;

/// The result of a step of a tool. Most steps fail with an exception.
pub(crate) type Result<T, E = Exception> = std::result::Result<T, E>;

/// A Java exception. It is displayed as its message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Exception {
    /// The Java class.
    pub class: Class,
    /// Text of the error.
    pub message: String,
    /// Kafka's error code; `NONE` for an error of the tool itself.
    pub code: ErrorCode,
    /// True if the error is transient, so that the same request can succeed soon.
    pub retriable: bool,
    cause: Option<Box<Self>>,
}

impl Exception {
    /// Creates an exception whose class gets no special handling. `class` is the fully qualified name.
    pub(crate) fn new(class: &'static str, message: impl Into<String>) -> Self {
        Self::of(Class::Other(class), message)
    }

    /// Creates an exception of a class that tools may handle specially.
    pub(crate) fn of(class: Class, message: impl Into<String>) -> Self {
        Self { class, message: message.into(), code: ErrorCode::NONE, retriable: false, cause: None }
    }

    /// Creates a generic `KafkaException`.
    pub(crate) fn kafka(message: impl Into<String>) -> Self {
        Self::new("org.apache.kafka.common.KafkaException", message)
    }

    /// Creates an `IllegalArgumentException`.
    pub(crate) fn illegal_argument(message: impl Into<String>) -> Self {
        Self::of(Class::IllegalArgument, message)
    }

    /// Creates a `RuntimeException`.
    pub(crate) fn runtime(message: impl Into<String>) -> Self {
        Self::new("java.lang.RuntimeException", message)
    }

    /// Creates a `TerseException`, which many tools print without a stack trace.
    pub(crate) fn terse(message: impl Into<String>) -> Self {
        Self::of(Class::Terse, message)
    }

    /// Returns the exception for a file that cannot be read.
    pub(crate) fn unreadable(file: &str, error: &std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::NotFound => Self::of(Class::NoSuchFile, file),
            _ => Self::new("java.io.IOException", format!("{file}: {error}")),
        }
    }

    /// Returns the exception for an error code in a response. If `message` is `None`, the code's default
    /// message is used. The exception is retriable if the request must go to another node, or if the node is
    /// still loading.
    pub(crate) fn from_code(code: ErrorCode, message: Option<&str>) -> Self {
        let class = Class::Code(code);
        let message = message.unwrap_or(code.message()).to_owned();
        Self { class, message, code, retriable: Error::from_code(code, None).is_retriable(), cause: None }
    }

    /// Returns `Ok` for `NONE`, and the exception for every other code.
    ///
    /// # Errors
    /// The exception for `code`.
    pub(crate) fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        Ok(Error::check(code, message)?)
    }

    /// Adds the exception that caused this one.
    #[must_use]
    pub(crate) fn caused_by(mut self, cause: Self) -> Self {
        self.cause = Some(Box::new(cause));
        self
    }

    /// Wraps the exception as `Future.get` does.
    #[must_use]
    pub(crate) fn wrap_in_execution_exception(self) -> Self {
        self.wrapped("java.util.concurrent.ExecutionException")
    }

    /// Converts a client error into the `ExecutionException` that `Future.get` would throw.
    pub(crate) fn from_future(error: Error) -> Self {
        Self::from(error).wrap_in_execution_exception()
    }

    /// Same as [`from_future`](Self::from_future), but also wrapped in a `RuntimeException`, as Kafka's group
    /// tools throw it.
    pub(crate) fn unchecked(error: Error) -> Self {
        Self::from_future(error).wrap_in_runtime_exception()
    }

    /// Wraps the exception as `new RuntimeException(exception)` does.
    #[must_use]
    pub(crate) fn wrap_in_runtime_exception(self) -> Self {
        self.wrapped("java.lang.RuntimeException")
    }

    fn wrapped(self, class: &'static str) -> Self {
        Self { code: self.code, ..Self::new(class, self.with_class_name()).caused_by(self) }
    }

    /// Returns the class and the message, as Java's `toString`.
    pub(crate) fn with_class_name(&self) -> String {
        format!("{}: {}", self.class, self.message)
    }

    /// Returns a Java stack trace without the stack frames: one line for the exception and one for each
    /// cause.
    pub(crate) fn trace(&self) -> String {
        let mut trace = format!("{}\n", self.with_class_name());
        let mut cause = &self.cause;
        while let Some(next) = cause {
            trace += &format!("Caused by: {}\n", next.with_class_name());
            cause = &next.cause;
        }
        trace
    }
}

/// Returns the exception for a command that a tool refuses or cannot complete.
pub(crate) fn failed(text: impl Into<String>) -> Exception {
    Exception::new("org.apache.kafka.tools.AdminCommandFailedException", text)
}

/// An early exit of a tool, for example after an error or after printing its usage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The tool prints the given output and exits with the given code.
    Printed {
        /// Exit code.
        code: u8,
        /// Text for standard output.
        out: String,
        /// Text for standard error.
        err: String,
    },
    /// An uncaught exception. Like Java, the tool prints the stack trace and exits with code 1.
    Uncaught(Exception),
}

impl Exit {
    /// Exits with `code` without printing anything more.
    pub(crate) fn code(code: u8) -> Self {
        Self::Printed { code, out: String::new(), err: String::new() }
    }

    /// Prints `text` to standard error and exits with code 1.
    pub(crate) fn refused(text: impl Into<String>) -> Self {
        Self::Printed { code: 1, out: String::new(), err: text.into() }
    }

    /// Prints the message of an exception before its stack trace, as several tools do.
    #[must_use]
    pub(crate) fn with_message(self) -> Self {
        self.catch(|exception| Self::refused(format!("{exception}\n{}", exception.trace())))
    }

    /// Converts an uncaught exception with `handler`, like a `catch` block in a Java tool's `main`.
    #[must_use]
    pub(crate) fn catch(self, handler: impl FnOnce(Exception) -> Self) -> Self {
        match self {
            Self::Uncaught(exception) => handler(exception),
            printed => printed,
        }
    }

    /// Same as [`with_message`](Self::with_message), but without the stack trace of a terse exception.
    #[must_use]
    pub(crate) fn with_terse_message(self) -> Self {
        match self {
            Self::Uncaught(exception) if exception.class == Class::Terse => {
                Self::refused(format!("{exception}\n"))
            }
            other => other.with_message(),
        }
    }

    /// Prints an exception to standard output: `prefix`, the message and the stack trace. For a terse
    /// exception, only the message is printed.
    #[must_use]
    pub(crate) fn print_to_stdout(self, prefix: &str) -> Self {
        let out = match self {
            Self::Uncaught(exception) if exception.class == Class::Terse => format!("{exception}\n"),
            Self::Uncaught(exception) => format!("{prefix}: {exception}\n{}\n", exception.trace()),
            printed => return printed,
        };
        Self::Printed { code: 1, out, err: String::new() }
    }

    /// Returns the exit code, the text for standard output and the text for standard error.
    pub(crate) fn texts(self) -> (u8, String, String) {
        match self {
            Self::Printed { code, out, err } => (code, out, err),
            Self::Uncaught(exception) => {
                (1, String::new(), format!("Exception in thread \"main\" {}", exception.trace()))
            }
        }
    }
}

impl From<Exception> for Exit {
    fn from(exception: Exception) -> Self {
        Self::Uncaught(exception)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_causes_after_the_exception() {
        let cause = Exception::from_code(ErrorCode::INVALID_CONFIG, None);
        let exception = Exception::new("a.B", "failed").caused_by(cause);
        let class = "org.apache.kafka.common.errors.InvalidConfigurationException";
        assert_eq!(
            exception.trace(),
            format!("a.B: failed\nCaused by: {class}: Configuration is invalid.\n")
        );
        assert_eq!(exception.to_string(), "failed");
    }
}
