//! Benchmarks measured in instructions: `tests/bench/regress` runs each of them under callgrind.
//!
//! Without arguments, the program lists its benchmarks with the number of iterations in a round. With a name and a
//! number, it runs that many rounds. The difference between two rounds and one excludes everything that happens only
//! once, such as setup and lazy initialization.

use std::hint::black_box;
use std::io::{Error, Result, Write as _};

/// The measured code.
pub type Step = Box<dyn FnMut()>;

/// A benchmark.
pub struct Counted {
    pub name: &'static str,
    /// Iterations in a round.
    pub repeats: u32,
    /// Creates the inputs and returns the measured code.
    pub ready: fn() -> Step,
}

/// Wraps a closure so that its result is not optimized away.
pub fn repeat<R>(mut act: impl FnMut() -> R + 'static) -> Step {
    Box::new(move || {
        black_box(act());
    })
}

/// Lists or runs benchmarks, as the arguments of the program select.
pub fn run(all: &[&Counted]) -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let (name, rounds) = (arguments.next(), arguments.next().and_then(|rounds| rounds.parse::<u32>().ok()));
    let (Some(name), Some(rounds)) = (name, rounds) else {
        let mut out = std::io::stdout().lock();
        return all.iter().try_for_each(|one| writeln!(out, "{} {}", one.repeats, one.name));
    };
    let Some(chosen) = all.iter().find(|one| one.name == name) else {
        return Err(Error::other(format!("there is no benchmark '{name}'")));
    };
    let mut step = (chosen.ready)();
    (0..rounds * chosen.repeats).for_each(|_| step());
    Ok(())
}
