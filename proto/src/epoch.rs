//! Counters that only increase (epoch, generation, incarnation), as separate types so that they cannot be mixed up.

use std::fmt;

macro_rules! growing_number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            /// The initial value, which precedes the first real one.
            pub const ZERO: $name = $name(0);

            #[must_use]
            pub fn next(self) -> $name {
                assert!(self.0 < u64::MAX, "{} is exhausted", stringify!($name));
                $name(self.0 + 1)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

growing_number! {
    /// Numbers the primaries of a replica set. Each new epoch is granted by a Raft commit.
    Epoch
}
growing_number! {
    /// The number of the desired state of one agent; agents refuse older ones.
    Generation
}
growing_number! {
    /// The raft log index of the change that last touched a record.
    Revision
}
growing_number! {
    /// Counts how often a guard has started its mysqld, and so identifies one run of the server.
    Incarnation
}
