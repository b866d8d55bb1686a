// The edit that is under way. It outlasts an expired login and a reload of this tab.

/**
 * @typedef {object} Edit
 * @property {"create" | "change" | "delete" | "restore"} action
 * @property {string} key
 * @property {number} revision The revision that the key must still have; 0 if it must not exist.
 * @property {string} text
 * @property {boolean} [wasJson]
 * @property {boolean} [wasYaml]
 * @property {boolean} [losesLease] True if the version that is restored had a lease, and the key has none now.
 * @property {number} [version] Revision of the version that is restored.
 */

const ITEM = "quorate-draft";

/** @param {string} user @param {Edit} edit */
export function keepDraft(user, edit) {
  try {
    sessionStorage.setItem(ITEM, JSON.stringify({ user, edit }));
  } catch {
    // The storage is full. An older text must not come back instead.
    dropDraft();
  }
}

/** @param {string} user @returns {Edit | null} */
export function findDraft(user) {
  const kept = JSON.parse(sessionStorage.getItem(ITEM) ?? "null");
  return kept?.user === user ? kept.edit : null;
}

export const dropDraft = () => sessionStorage.removeItem(ITEM);
