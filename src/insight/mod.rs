//! What operators learn: why an answer is as it is, what is wrong, what happened, whether their expectations hold.

pub mod alert;
pub mod expectation;
pub mod explain;
pub mod history;
pub mod status;
pub mod why;
