// Templates. What is put into one becomes a text node or the value of an attribute, never markup.
import htm from "./vendor/htm.js";
import { h } from "./vendor/preact.js";

export const html = htm.bind(h);
