// Asks for the page to be drawn again, at most once a frame. Hidden tabs are not drawn.

let isScheduled = false;
let drawPage = () => {};

/** @param {() => void} draw */
export function drawWith(draw) {
  drawPage = draw;
}

export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    drawPage();
  });
}

/** Draws at once, for changes that move the focus: the next key can come before the next frame. */
export function drawNow() {
  drawPage();
}
