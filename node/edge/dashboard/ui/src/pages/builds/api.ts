/** The response of `buildlogs`. */
export interface FoundBuilds {
  builds: Build[];
  warnings: string[];
}

export interface Build {
  id: string;
  name: string;
  start: number;
  end: number;
  outcome: 'succeeded' | 'failed' | 'cancelled';
  error: string | null;
  node: string;
  /** Only if the request named the build's ID. */
  output?: string[];
}
