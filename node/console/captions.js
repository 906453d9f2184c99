// Places the captions of peers where no edge or other peer crosses them.

/** @typedef {import("./layout.js").Point} Point */
/** @typedef {{ width: number, height: number }} Size */

/** The caption "leads 16" on a wide screen and on a phone, in units of the picture. @type {Size[]} */
export const CAPTION_SIZES = [{ width: 60, height: 14 }, { width: 82, height: 20 }];
/** How far a caption may reach into the padding around the picture. */
const OVERHANG = 6;
/** Points of an edge that are tested. */
const STEPS = 80;

/**
 * Whether a line crosses the box around a point.
 * @param {[Point, Point]} line
 * @param {Point} middle
 * @param {Size} size
 */
export function crosses([from, to], middle, { width, height }) {
  for (let step = 0; step <= STEPS; step++) {
    const x = from.x + ((to.x - from.x) * step) / STEPS;
    const y = from.y + ((to.y - from.y) * step) / STEPS;
    if (Math.abs(x - middle.x) < width / 2 + 2 && Math.abs(y - middle.y) < height / 2 + 2) return true;
  }
  return false;
}

/**
 * The middle of the caption of each peer, relative to the peer.
 * @param {(Point & { isUpper: boolean })[]} peers upper ones prefer a caption above them
 * @param {[Point, Point][]} edges
 * @param {Size & { radius: number }} picture
 * @returns {Point[]}
 */
export function placeCaptions(peers, edges, { radius, width }) {
  /** @type {Point[]} */
  const taken = [];
  const far = radius + 15;
  const beside = radius + 45;
  // The places around a peer, beginning with the preferred ones.
  const offsets = [[0, far], [24, far], [46, far], [62, far - 14], [beside, 18], [beside, 0], [46, far + 12], [beside, far]].flatMap(([x, y]) => [[x, y], [-x, y], [x, -y], [-x, -y]]);
  return peers.map((peer) => {
    const up = peer.isUpper ? -1 : 1;
    /** @param {Point} offset */
    const cost = (offset) => {
      const middle = { x: peer.x + offset.x, y: peer.y + offset.y };
      return CAPTION_SIZES.reduce((sum, size, index) => {
        /** @param {Point} other @param {number} dx @param {number} dy */
        const isNear = (other, dx, dy) => Math.abs(other.x - middle.x) < size.width / 2 + dx && Math.abs(other.y - middle.y) < size.height / 2 + dy;
        const conflicts = edges.filter((edge) => crosses(edge, middle, size)).length + peers.filter((other) => isNear(other, radius, radius)).length +
          taken.filter((other) => isNear(other, size.width / 2, size.height / 2)).length + Number(Math.min(middle.x, width - middle.x) < size.width / 2 - OVERHANG);
        return sum + conflicts * (index === 0 ? 10 : 1);
      }, 0);
    };
    const [best] = offsets.map(([x, y]) => ({ x, y: y * up, cost: cost({ x, y: y * up }) })).sort((a, b) => a.cost - b.cost);
    taken.push({ x: peer.x + best.x, y: peer.y + best.y });
    return { x: best.x, y: best.y };
  });
}
