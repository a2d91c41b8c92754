import { annotation } from '../../api/entities';
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import type { Entity } from '../../api/types';

/** The annotation that lists an action's secrets. */
export const SECRETS = 'whisp-secrets';

export interface Secret {
  name: string;
  updated: number;
}

export function useSecrets() {
  return useApi<Secret[]>(apiPath('secrets'));
}

export function secretsOf(action: Entity): string[] {
  const names = annotation(action, SECRETS);
  return Array.isArray(names) ? [...new Set(names.filter((name) => typeof name === 'string'))] : [];
}
