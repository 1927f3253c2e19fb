//! A fleet: the nameservers of the same zones tell one another what they see and what operators say.
//!
//! ```text
//! credentials   the private authority of a fleet, a certificate for each server, signatures
//! mesh          connections between servers: TCP with mutual TLS 1.3, one frame a message
//! gossip        the engine (chitchat): each server writes values of its own, and all get to all
//! direct        urgent values, which their author sends to all linked servers
//! calls         questions to one linked server, and its replies
//! stuck         steps over values that are too long to pass
//! members       the values of each server, once their signatures are checked; who is heard
//! member_state  what each server tells of itself, parsed
//! delivered     which notifications receivers of alerts have from which server
//! words         what operators said, signed by the server that they said it to
//! book          which of these changes count: the newest for each subject
//! ```
//!
//! chitchat chooses who gossips with whom, and finds the values that each server lacks; [`members`] tells by pulses who
//! is heard. chitchat's own transport has no encryption and trusts everybody, so frames travel through [`mesh`], and
//! each value has its author's signature: a server can pass on values of others, but not change them.

pub mod book;
pub mod calls;
pub mod credentials;
pub mod delivered;
mod direct;
pub mod gossip;
pub mod member_state;
pub mod members;
pub mod mesh;
mod stuck;
pub mod words;
