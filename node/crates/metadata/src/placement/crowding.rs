//! Measures how closely the slots of each host stand together. A topic is a run of neighbouring slots, so it is spread evenly
//! if they stand apart.

/// The largest distance at which two slots count as close.
const REACH_MAX: usize = 32;
/// A pass looks at no more pairs, unless there are more slots. The planner runs on the thread that serves requests.
const PAIRS_MAX: usize = 4096;

/// The sum over all pairs of slots on the same host, with a weight that falls with their distance. The last slot is the
/// neighbour of the first.
#[derive(Debug)]
pub(super) struct Crowding {
    slots: usize,
    reach: usize,
    /// By host and slot: what the slot adds to the sum if the host has it.
    prices: Vec<i32>,
}

impl Crowding {
    pub fn new(hosts: usize, slots: usize) -> Self {
        Self { slots, reach: REACH_MAX.min(slots / 2), prices: vec![0; hosts * slots] }
    }

    /// The weight of two direct neighbours.
    pub fn unit(&self) -> i32 {
        self.weight(1)
    }

    pub fn add(&mut self, slot: usize, host: usize) {
        self.change(slot, host, 1);
    }

    pub fn price(&self, slot: usize, host: usize) -> i32 {
        self.prices[host * self.slots + slot]
    }

    /// How much the sum grows if two slots swap their hosts. Both are given as slot and host.
    pub fn swap_price(&self, (a, x): (usize, usize), (b, y): (usize, usize)) -> i32 {
        let distance = a.abs_diff(b).min(self.slots - a.abs_diff(b));
        self.price(a, y) + self.price(b, x) - self.price(a, x) - self.price(b, y) - 2 * self.weight(distance)
    }

    pub fn swap(&mut self, (a, x): (usize, usize), (b, y): (usize, usize)) {
        for (slot, host, sign) in [(a, x, -1), (a, y, 1), (b, y, -1), (b, x, 1)] {
            self.change(slot, host, sign);
        }
    }

    fn change(&mut self, slot: usize, host: usize, sign: i32) {
        for distance in 1..self.reach {
            let weight = sign * self.weight(distance);
            for other in [slot + distance, slot + self.slots - distance] {
                self.prices[host * self.slots + other % self.slots] += weight;
            }
        }
    }

    /// Proportional to the number of runs within the reach that contain both slots, roughly.
    fn weight(&self, distance: usize) -> i32 {
        let left = self.reach.saturating_sub(distance) as i32;
        left * left
    }
}

/// The pairs of slots that a pass of swaps looks at: all of them, or a sample that differs from pass to pass.
pub(super) fn pairs(slots: usize, pass: usize) -> impl Iterator<Item = (usize, usize)> {
    let half = slots / 2;
    let count = (PAIRS_MAX / slots).max(1).min(half);
    // The number of slots is a power of two, so an odd stride reaches all distances.
    let stride = (half * 5 / 8) | 1;
    let distances = (pass * count..).take(count).map(move |number| 1 + number * stride % half);
    distances.flat_map(move |distance| (0..slots).map(move |slot| (slot, (slot + distance) % slots)))
}
