//! Scenarios of the simulated cluster. One program: `cargo test` runs programs one after the other, and the tests of one side by side.

mod cluster;
mod cuts;
mod failover;
mod hostile;
mod keys;
mod members;
mod reads;
mod restore;
mod rotation;
mod seals;
mod slow;
mod upgrade;
mod wipe;
