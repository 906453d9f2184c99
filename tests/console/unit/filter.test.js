// What filters find, and how they explain themselves.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Filter } from "../../../node/console/filter.js";

/** @param {object} fields @returns {any} */
const message = (fields) => ({ partition: 2, offset: 17, timestamp_ms: 0, headers: {}, ...fields });

/** @param {object} fields @param {string[]} matching @param {string[]} others */
function check(fields, matching, others) {
  for (const text of matching) assert.ok(new Filter(text).matches(message(fields)), `${text} matches`);
  for (const text of others) assert.ok(!new Filter(text).matches(message(fields)), `${text} does not match`);
}

const quake = { key: "San Jose 1", value: '{"mag":4.5,"place":"4km W of Castaic, CA","at":{"depth":"7"},"tags":["a","b"],"x.y":1,"gone":null}', headers: { source: "usgs" } };

test("terms are text, keys, fields and headers", () => {
  check(quake, ["", "castaic", "SAN", "usgs", "!test", "key:jose", "mag>=4.5", "mag=4.50", "mag!=4", "at.depth<10", '"4km W"', "castaic mag>4", "none!=1", "source=usgs", "header.source:us",
    "tags=b", "tags[0]=a", "x.y=1", "$.mag>1", "value.mag>1", "MAG>1", "gone=null", "offset>=17", "partition=2", "place:castaic", '"mag": 4.5'],
  ["tokyo", "!castaic", "key:castaic", "mag>4.5", "none=1", "castaic mag<4", '"W 4km"', "constructor=1", "source=us", "tags[1]=a", "place>6", "gone>a", "offset=1", "!mag=4.5"]);
});

test("quotes and spaces work in any place", () => {
  check(quake, ['key:"San Jose 1"', 'place="4km W of Castaic, CA"', "place = '4km W of Castaic, CA'", "key=“San Jose 1”", "mag >= 4", "mag> 4", "mag ==4.5", "mag <> 3", '!"W 4km"', 'key:"San J', "key: jose"],
    ["mag >= 6", 'key="San Jose"', '!"4km W"']);
  check({ value: 'it\'s "so"' }, ["it's", '"\\"so\\""'], []);
});

test("a key is compared exactly", () => {
  check({ key: "cust-1234", value: "" }, ["key=cust-1234", "key:cust-123", "key=cust-*", "key!=cust-123"], ["key=cust-123", "key=CUST-1234", 'key="cust-*"']);
  check({ key: "1.0", value: "" }, ["key=1.0"], ["key=1"]);
});

test("long numbers keep all digits", () => {
  check({ value: '{"id":9007199254740992,"zip":"01234","e":1e3}' }, ["id=9007199254740992", "id<9007199254740993", "zip=01234", "e=1000"], ["id=9007199254740993", "id>=9007199254740993", "zip=1234"]);
  check({ value: '{"id":9007199254740993}' }, ["id=9007199254740993", "id>9007199254740992"], ["id=9007199254740992"]);
});

test("text that is no JSON is searched as text", () => {
  check({ value: 'level=error took=12 msg="no route" http://a/b?x=1 at 12:30 error: timeout a<b YQ==' },
    ["level=error", "level = error", "took>5", 'msg="no route"', "x=1", "http://a/b", "12:30", "error: timeout", "a<b", "YQ==", "level!=info"], ["level=err", "took=1", "level!=error", "mag>1"]);
  check({ value: '{"line":"level=error id=12"}' }, ["level=error", "id=12"], ["id=1", "level!=error"]);
});

test("escapes, bytes, repeated headers and null values are searched", () => {
  check({ value: '{"city":"K\\u00f6ln"}' }, ["köln", "city=Köln"], []);
  check({ key_base64: "//4=", value_base64: btoa("\xff\x02name"), headers: { d: ["1", "2"], raw: { base64: "//4=" } } }, ["name", "d=2", "raw=0xfffe", "raw=//4=", "key=0xfffe"], ["plain", "object", "d=3", "d!=1"]);
  check({ value: "", headers: { "hcube-null-value": "true", "hcube-producer-time-ms": "1683" } }, ["value=null"], ["true", "1683"]);
  check({ value: "" }, ['value=""'], ["value=null"]);
});

test("terms are combined with and, or and not", () => {
  check(quake, ["mag>4 and source=usgs", "mag>5 or source=usgs", "tokyo OR castaic", "NOT tokyo", "mag>4 && not key:x"], ["mag>5 OR tokyo", "tokyo or castaic", "mag>4 AND tokyo"]);
});

test("a filter explains its terms, and names fields that no message has", () => {
  const filter = new Filter("mag >= 6 !test OR source=web depth<3");
  filter.matches(message(quake));
  assert.deepEqual(filter.explain().map((terms) => terms.map(({ text, isMissing }) => [text, isMissing])),
    [[["field mag ≥ 6", false], ["does not contain “test”", false]], [["header source is “web”", false], ["depth < 3", true]]]);
});

test("no text makes a filter fail", () => {
  const pieces = ['"', "'", "\\", "!", "=", "<", ":", " ", "a", "key", "*", ".", "[", "1e999", "OR", "not", "“", "\n", "😀"];
  for (const a of pieces) for (const b of pieces) for (const c of pieces) {
    const filter = new Filter(a + b + c);
    filter.matches(message(quake));
    filter.explain();
  }
});

test("numbers may have commas, and terms that may be misread get a warning", () => {
  check(quake, ["mag>4,4", "mag>=4,5", "mag<10,5", "mag<1,000"], ["mag>4,5", "mag>4,6"]);
  /** @param {string} text */
  const warns = (text) => {
    const filter = new Filter(text);
    filter.matches(message(quake));
    return filter.explain().flat().some(({ warning }) => warning !== "");
  };
  for (const text of ["mag>4,500", "mag>4km", "mag=4,5", "(mag>4)", "usgs (tokyo OR castaic)"]) assert.ok(warns(text), text);
  for (const text of ["mag>4,5", "place>a", '"(1995)"', "main()"]) assert.ok(!warns(text), text);
});
