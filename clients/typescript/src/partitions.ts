// The token {partition:N} in the handlers' subjects, which gives a service N JetStream consumers, as in Go.

const TOKEN = /(?<![^.])\{partition:([1-9][0-9]{0,3})\}(?![^.])/g;
const MOST_PARTITIONS = 1024;
const LONGEST_NAME = 255; // of a JetStream consumer

/** A JetStream consumer that the service reads. */
export interface Durable {
  name: string;
  subjects: string[];
  /** The number of partitions of the whole service, or 0 if it has none. */
  partitions: number;
}

/**
 * Computes the names and subjects of a service's consumers: one for each partition, or else one with its name.
 *
 * It throws a TypeError if the subjects misuse the token.
 */
export function durablesOf(name: string, subjects: string[]): Durable[] {
  if (!subjects.some((subject) => subject.includes("{partition"))) {
    return [{ name, subjects: [...subjects].sort(), partitions: 0 }];
  }
  const [count, ...others] = new Set(subjects.map(partitionsOf));
  if (others.length > 0) throw new TypeError("handlers: want the same number of partitions in each subject");
  if (`${name}-${count - 1}`.length > LONGEST_NAME) {
    throw new TypeError(`name: with the number of a partition, it exceeds ${LONGEST_NAME} characters`);
  }
  return Array.from({ length: count }, (_, partition) => ({
    name: `${name}-${partition}`,
    subjects: subjects.map((subject) => subject.replace(TOKEN, String(partition))).sort(),
    partitions: count,
  }));
}

/**
 * Returns a handler's subject with * in place of the token {partition:N}.
 *
 * A dead letter thus finds its handler even after the number of partitions has changed.
 */
export function patternOf(subject: string): string {
  return subject.replace(TOKEN, "*");
}

/** Parses N from a subject's {partition:N}, or throws a TypeError unless it has just one, and no other braces. */
function partitionsOf(subject: string): number {
  const numbers = [...subject.matchAll(TOKEN)].map(([, digits]) => Number(digits));
  const hasOtherBraces = /[{}]/.test(patternOf(subject));
  if (numbers.length !== 1 || numbers[0] > MOST_PARTITIONS || hasOtherBraces) {
    throw new TypeError(
      `handlers: ${JSON.stringify(subject)} needs {partition:N} once, as a whole token, ` +
        `with N from 1 to ${MOST_PARTITIONS}, and wildcards in place of other columns`,
    );
  }
  return numbers[0];
}
