/** Merges the problems of one cause, and puts those first that make the most calls fail. */
import type { RecentFailures } from './failedCalls';
import type { Problem } from './problems';

export interface RankedProblem extends Problem {
  failures: number;
  /** The other problems of the same function or app. */
  related: Problem[];
}

const dangerFirst = (a: Problem, b: Problem) => Number(b.tone === 'danger') - Number(a.tone === 'danger');

export function rank(problems: Problem[], recent?: RecentFailures): RankedProblem[] {
  const byCause = new Map<string, RankedProblem>();
  for (const problem of [...problems].sort(dangerFirst)) {
    const cause = problem.culprit === undefined ? problem.key : `culprit:${problem.culprit}`;
    const merged = byCause.get(cause);
    // The sources count the same calls, so their counts are not added.
    const failures = Math.max(problem.failures ?? 0, merged?.failures ?? 0, failuresOf(problem.culprit, recent));
    const related = merged ? [...merged.related, problem] : [];
    byCause.set(cause, { ...(merged ?? problem), failures, related });
  }
  return [...byCause.values()].sort((a, b) => b.failures - a.failures || dangerFirst(a, b));
}

function failuresOf(culprit: string | undefined, recent?: RecentFailures): number {
  if (culprit === undefined || !recent) return 0;
  return recent.apps.get(culprit) ?? recent.functions.find(({ name }) => name === culprit)?.errors ?? 0;
}
