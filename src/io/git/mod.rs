//! Runs `git` to find the commit of a working tree and to follow a repository.
//!
//! Git is restricted: it runs no hooks, never prompts on a terminal, and is killed with all its child
//! processes on timeout. A [`GitProcess`](command::GitProcess) has no timeout, and is killed when dropped.

pub mod command;
pub mod mirror;
pub mod worktree;
