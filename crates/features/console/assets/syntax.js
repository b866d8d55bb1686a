// Checks of the text in the editor.
import { loadAll } from "./vendor/js-yaml.js";

/** @param {unknown} error */
const firstLine = (error) => (error instanceof Error ? error.message.split("\n")[0] : "");

/** Returns true if the syntax is right, and only a tag such as `!Ref` is unknown. @param {unknown} error */
const isUnknownTag = (error) => /^unknown \w+ tag/.test(firstLine(error) ?? "");

/** Returns true if a text is YAML with a mapping or a list. Nearly any other text is valid YAML too. @param {string} text */
export function isYaml(text) {
  try {
    return loadAll(text).some((document) => typeof document === "object" && document !== null);
  } catch (error) {
    return isUnknownTag(error);
  }
}

/** Returns why a text that should be JSON or YAML is neither, or else nothing. @param {import("./draft.js").Edit} edit */
export function syntaxProblem({ key, text, wasJson, wasYaml }) {
  const isJson = wasJson || /^\s*(\{\s*"|\[\s*[{"])/.test(text);
  try {
    if (isJson) JSON.parse(text);
    else if (wasYaml || /\.ya?ml$/.test(key) || /^---\n/.test(text)) loadAll(text);
    return "";
  } catch (error) {
    return isUnknownTag(error) ? "" : `This is not valid ${isJson ? "JSON" : "YAML"}. ${firstLine(error)}`;
  }
}
