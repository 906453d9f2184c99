//! Instruction counts for building, checking and decoding record batches. Run by `tests/bench/regress`.

use std::hint::black_box;

use bytes::Bytes;
use hcube_core::record::{Batch, BatchProducer, Record};

use crate::counted::{Counted, Step, repeat};

fn records(count: usize) -> Vec<Record> {
    let value = |number: usize| (0..256).map(|at| (at * 7 + number) as u8).collect::<Vec<u8>>();
    (0..count).map(|number| Record { value: value(number).into(), ..Record::default() }).collect()
}

fn batch(count: usize) -> Bytes {
    Batch::build(BatchProducer::default(), &records(count)).unwrap().bytes().clone()
}

fn build<const COUNT: usize>() -> Step {
    let records = records(COUNT);
    repeat(move || Batch::build(BatchProducer::default(), black_box(&records)).unwrap())
}

fn check<const COUNT: usize>() -> Step {
    let bytes = batch(COUNT);
    repeat(move || {
        let batch = Batch::parse(black_box(&bytes).clone()).unwrap();
        // The result differs between versions. Only the instructions matter.
        let _ = black_box(batch.check_records().unwrap());
    })
}

fn decode<const COUNT: usize>() -> Step {
    let batch = Batch::parse(batch(COUNT)).unwrap();
    repeat(move || black_box(&batch).records().unwrap())
}

pub const BENCHMARKS: &[Counted] = &[
    Counted { name: "record batch: build, 1 x 256 B", repeats: 1000, ready: build::<1> },
    Counted { name: "record batch: build, 100 x 256 B", repeats: 50, ready: build::<100> },
    Counted { name: "record batch: parse and check, 1 x 256 B", repeats: 1000, ready: check::<1> },
    Counted { name: "record batch: parse and check, 100 x 256 B", repeats: 50, ready: check::<100> },
    Counted { name: "record batch: records, 100 x 256 B", repeats: 50, ready: decode::<100> },
];
