//! Ties each question to a core to the type of its answer.

use crate::Core;

/// Names the commands and answers of a [`Core`] or a [`Machine`](crate::Machine).
pub trait Rules {
    /// A request or event.
    type Command;
    /// The response to a command.
    type Answer;
}

impl<C: Core> Rules for C {
    type Command = <C as Core>::Command;
    type Answer = <C as Core>::Answer;
}

/// A question to the core `C`. [`asks!`](crate::asks) declares the pairs, once, beside the core's commands.
pub trait Ask<C: Rules>: Sized + 'static {
    /// The answer to this question.
    type Answer: Send + 'static;

    /// Returns the core's command.
    fn command(self) -> C::Command;

    /// Returns the content of the core's answer. `None` means that the core broke the declared pair.
    fn answer(answer: C::Answer) -> Option<Self::Answer>;
}

/// Implements [`Ask`] for a core. Each line is `Question => Answer::Variant(Type), |question| command;`.
#[macro_export]
macro_rules! asks {
    ($core:ty; $($question:ty => $answers:ident::$variant:ident($answer:ty), |$it:pat_param| $command:expr;)*) => {$(
        impl $crate::Ask<$core> for $question {
            type Answer = $answer;

            fn command(self) -> <$core as $crate::Rules>::Command {
                let $it = self;
                $command
            }

            fn answer(answer: $answers) -> Option<$answer> {
                if let $answers::$variant(answer) = answer { Some(answer) } else { None }
            }
        }
    )*};
}
