//! Errors as Kafka's Java tools print them: class, message and cause. Scripts look for these texts.

mod class;
mod client;
mod errors;

use ottla_client::{Error, Failure};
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
    /// True if the same request can succeed soon, so that [`Client`](crate::client::Client) sends it again.
    pub retriable: bool,
    cause: Option<Box<Self>>,
}

impl Exception {
    /// Returns an exception of a class that is only printed. `class` is its full name.
    pub(crate) fn new(class: &'static str, message: impl Into<String>) -> Self {
        Self::of(Class::Other(class), message)
    }

    /// Returns an exception of a class that tools may treat specially.
    pub(crate) fn of(class: Class, message: impl Into<String>) -> Self {
        Self { class, message: message.into(), code: ErrorCode::NONE, retriable: false, cause: None }
    }

    /// Returns Kafka's most general exception.
    pub(crate) fn kafka(message: impl Into<String>) -> Self {
        Self::new("org.apache.kafka.common.KafkaException", message)
    }

    /// Returns the exception for a wrong argument.
    pub(crate) fn illegal_argument(message: impl Into<String>) -> Self {
        Self::of(Class::IllegalArgument, message)
    }

    /// Returns an exception whose message many tools print without a stack trace.
    pub(crate) fn terse(message: impl Into<String>) -> Self {
        Self::of(Class::Terse, message)
    }

    /// Returns the exception for a file that cannot be read.
    pub(crate) fn unreadable(file: &str, fault: &std::io::Error) -> Self {
        match fault.kind() {
            std::io::ErrorKind::NotFound => Self::of(Class::NoSuchFile, file),
            _ => Self::new("java.io.IOException", format!("{file}: {fault}")),
        }
    }

    /// Returns the exception for an error code in a response. Without a message, the text is the default text
    /// of the code. The exception is retriable if another node must be asked, or the node is loading.
    pub(crate) fn from_code(code: ErrorCode, message: Option<&str>) -> Self {
        let class = Class::Code(code);
        let (_, text) = errors::exception(code);
        let message = message.unwrap_or(text).to_owned();
        Self { class, message, code, retriable: Error::from_code(code, None).is_retriable(), cause: None }
    }

    /// Returns `Ok` for `NONE`, and the exception for every other code.
    ///
    /// # Errors
    /// The exception.
    pub(crate) fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        match ErrorCode(code) {
            ErrorCode::NONE => Ok(()),
            code => Err(Self::from_code(code, message)),
        }
    }

    /// Adds the exception that caused this one.
    #[must_use]
    pub(crate) fn caused_by(mut self, cause: Self) -> Self {
        self.cause = Some(Box::new(cause));
        self
    }

    /// Wraps the exception as `Future.get` does.
    #[must_use]
    pub(crate) fn in_execution(self) -> Self {
        self.wrapped("java.util.concurrent.ExecutionException")
    }

    /// Returns the exception that `Future.get` throws for an error of the client.
    pub(crate) fn from_future(error: Error) -> Self {
        Self::from(error).in_execution()
    }

    /// Returns the error of a future inside a `RuntimeException`, as the group tools of Kafka throw it.
    pub(crate) fn unchecked(error: Error) -> Self {
        Self::from_future(error).in_runtime()
    }

    /// Wraps the exception as `new RuntimeException(exception)` does.
    #[must_use]
    pub(crate) fn in_runtime(self) -> Self {
        self.wrapped("java.lang.RuntimeException")
    }

    fn wrapped(self, class: &'static str) -> Self {
        Self { code: self.code, ..Self::new(class, self.full()).caused_by(self) }
    }

    /// Returns the class and the message, as Java's `toString`.
    pub(crate) fn full(&self) -> String {
        format!("{}: {}", self.class, self.message)
    }

    /// Returns Java's stack trace without the places in the code: one line for each cause.
    pub(crate) fn trace(&self) -> String {
        let mut trace = format!("{}\n", self.full());
        let mut cause = &self.cause;
        while let Some(next) = cause {
            trace += &format!("Caused by: {}\n", next.full());
            cause = &next.cause;
        }
        trace
    }
}

/// Returns the exception for a command that a tool refuses or cannot complete.
pub(crate) fn failed(text: impl Into<String>) -> Exception {
    Exception::new("org.apache.kafka.tools.AdminCommandFailedException", text)
}

/// The end of a tool that did not reach its normal end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The tool prints the texts and ends.
    Printed {
        /// Exit code.
        code: u8,
        /// Text for standard output.
        out: String,
        /// Text for standard error.
        err: String,
    },
    /// An exception that no code catches. Java prints the stack trace and ends with 1.
    Uncaught(Exception),
}

impl Exit {
    /// Ends the tool with a code. The tool has printed everything.
    pub(crate) fn code(code: u8) -> Self {
        Self::Printed { code, out: String::new(), err: String::new() }
    }

    /// Ends the tool with 1 and a text for standard error.
    pub(crate) fn refused(text: impl Into<String>) -> Self {
        Self::Printed { code: 1, out: String::new(), err: text.into() }
    }

    /// Prints the message of an exception before its stack trace, as several tools do.
    #[must_use]
    pub(crate) fn with_message(self) -> Self {
        match self {
            Self::Uncaught(exception) => Self::refused(format!("{exception}\n{}", exception.trace())),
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

    /// Prints an exception on standard output: `prefix`, the message and the stack trace. A terse exception
    /// has only its message.
    #[must_use]
    pub(crate) fn on_output(self, prefix: &str) -> Self {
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
