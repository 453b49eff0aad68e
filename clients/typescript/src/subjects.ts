// NATS subjects with the wildcards * and >.

export function isPattern(text: string): boolean {
  return /^((\*|[^\s.*>]+)\.)*(\*|[^\s.*>]+|>)$/.test(text);
}

/** Tells whether the first NATS pattern matches every subject that the second matches. */
export function covers(wide: string, narrow: string): boolean {
  const ours = wide.split(".");
  const theirs = narrow.split(".");
  for (let i = 0; i < Math.min(ours.length, theirs.length); i++) {
    if (ours[i] === ">") return true;
    if (theirs[i] === ">") return false;
    if (ours[i] !== "*" && ours[i] !== theirs[i]) return false;
  }
  return ours.length === theirs.length;
}

/** Tells whether some subject matches both of two NATS patterns. */
export function overlap(one: string, other: string): boolean {
  const ours = one.split(".");
  const theirs = other.split(".");
  for (let i = 0; i < Math.min(ours.length, theirs.length); i++) {
    const tokens = [ours[i], theirs[i]];
    if (tokens.includes(">")) return true;
    if (!tokens.includes("*") && ours[i] !== theirs[i]) return false;
  }
  return ours.length === theirs.length;
}

/** Returns the subjects that no single one of the patterns covers. */
export function uncovered(subjects: string[], patterns: string[]): string[] {
  return subjects.filter((subject) => !patterns.some((pattern) => covers(pattern, subject)));
}

/** Returns a regular expression for PostgreSQL that matches the same subjects as the pattern. */
export function asRegex(pattern: string): string {
  const tokens = pattern.split(".").map((token) => {
    if (token === "*") return "[^.]+";
    if (token === ">") return ".+";
    return token.replace(/[\\^$+?()[\]{}|]/g, "\\$&");
  });
  return `^${tokens.join("[.]")}$`;
}
