//! Tables of events by subject, then any events in any order, then a small world with faults.

mod checkpoints;
mod directory;
mod exceptions;
mod fixture;
mod laws;
mod life;
mod loss;
mod progress;
mod relocate;
mod rescale;
mod restart;
mod startability;
mod takeover;
mod world;
