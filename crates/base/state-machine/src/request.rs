//! Associates each request to a core with its response type, so that callers need not match on the core's
//! enum of responses.

use crate::Core;

/// The command and response types of a [`Core`] or a [`StateMachine`](crate::StateMachine).
pub trait CoreTypes {
    /// A request or event.
    type Command;
    /// The response to a command.
    type Response;
}

impl<C: Core> CoreTypes for C {
    type Command = <C as Core>::Command;
    type Response = <C as Core>::Response;
}

/// A request to the core `C`. The pairs of request and response are declared once with
/// [`core_requests!`](crate::core_requests), next to the core's commands.
pub trait CoreRequest<C: CoreTypes>: Sized + 'static {
    /// The response to this request.
    type Output: Send + 'static;

    /// Converts the request into the core's command.
    fn command(self) -> C::Command;

    /// Extracts the typed response. `None` means that the core returned a different variant than was
    /// declared.
    fn answer(answer: C::Response) -> Option<Self::Output>;
}

/// Implements [`CoreRequest`] for a core. Each line is
/// `Request => Response::Variant(Type), |request| command;`.
#[macro_export]
macro_rules! core_requests {
    ($core:ty; $($question:ty => $answers:ident::$variant:ident($answer:ty), |$it:pat_param| $command:expr;)*) => {$(
        impl $crate::CoreRequest<$core> for $question {
            type Output = $answer;

            fn command(self) -> <$core as $crate::CoreTypes>::Command {
                let $it = self;
                $command
            }

            fn answer(answer: $answers) -> Option<$answer> {
                if let $answers::$variant(answer) = answer { Some(answer) } else { None }
            }
        }
    )*};
}
