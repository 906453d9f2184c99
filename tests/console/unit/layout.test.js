// Places of peers.

import assert from "node:assert/strict";
import { test } from "node:test";

import { CAPTION_SIZES, crosses } from "../../../node/console/captions.js";
import { captionsOf, projection } from "../../../node/console/cube.js";
import { digitBetween, form, frame, labelOf, middle, place, vertexOf } from "../../../node/console/layout.js";

test("peers keep their places when others come", () => {
  for (const dimension of [1, 2, 3]) {
    for (let vertex = 0; vertex < 1 << dimension; vertex++) assert.deepEqual(place(vertex, dimension), place(vertex, 4));
  }
  for (let vertex = 0; vertex < 32; vertex++) assert.deepEqual(place(vertex, 5), place(vertex, 6));
});

test("edges of one digit are parallel and no two peers share a place", () => {
  for (const dimension of [3, 4, 6, 8, 10]) {
    const places = new Set();
    for (let vertex = 0; vertex < 1 << dimension; vertex++) {
      const { x, y } = place(vertex, dimension);
      places.add(`${x.toFixed(3)} ${y.toFixed(3)}`);
      if (form(dimension) === "matrix") continue;
      for (let digit = 0; digit < dimension; digit++) {
        if ((vertex >> digit) & 1) continue;
        const [first, other] = [place(1 << digit, dimension), place(vertex | (1 << digit), dimension)];
        assert.ok(Math.abs(other.x - x - first.x) < 1e-9 && Math.abs(other.y - y - first.y) < 1e-9);
      }
    }
    assert.equal(places.size, 1 << dimension);
  }
});

test("the frame contains all peers", () => {
  const { left, top, width, height } = frame(6);
  for (let vertex = 0; vertex < 64; vertex++) {
    const { x, y } = place(vertex, 6);
    assert.ok(x >= left && x <= left + width && y >= top && y <= top + height);
  }
  assert.deepEqual(middle(9, 6), middle(14, 6));
});

test("neighbours differ in one digit", () => {
  assert.equal(digitBetween(0b101, 0b100), 0);
  assert.equal(digitBetween(0b001, 0b101), 2);
  assert.equal(digitBetween(0b001, 0b010), -1);
  assert.equal(digitBetween(3, 3), -1);
});

test("labels are binary numbers", () => {
  assert.equal(labelOf(5, 4), "0101");
  assert.equal(labelOf(0, 0), "0");
  assert.equal(vertexOf("0101"), 5);
});

test("no edge crosses a caption", () => {
  for (let size = 2; size <= 16; size++) {
    const dimension = Math.ceil(Math.log2(size));
    const { at } = projection(dimension);
    const peers = Array.from({ length: size }, (_, vertex) => ({ vertex }));
    const edges = peers.flatMap(({ vertex: a }) => peers.map(({ vertex: b }) => ({ a, b }))).filter(({ a, b }) => a < b && digitBetween(a, b) >= 0);
    captionsOf({ dimension, peers, edges }).forEach(({ x, y }, vertex) => {
      const caption = { x: at(vertex).x + x, y: at(vertex).y + y };
      assert.ok(!edges.some(({ a, b }) => crosses([at(a), at(b)], caption, CAPTION_SIZES[0])), `peer ${vertex} of ${size}`);
    });
  }
});
