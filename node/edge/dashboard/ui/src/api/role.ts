/** The role of the signed-in key. The node enforces it; pages use it to offer only what can succeed. */
import { useQuery } from '@tanstack/react-query';

import { request } from './http';
import { useSession } from './session';

/** Each includes those before it. */
export const ROLES = ['viewer', 'invoker', 'deployer', 'owner'] as const;
export type Role = (typeof ROLES)[number];

/** The public part of the signed-in key. */
export function useKeyId(): string | undefined {
  return useSession().key?.split(':')[0];
}

export function useRole(): Role | undefined {
  const id = useKeyId();
  const { data } = useQuery({
    queryKey: ['role', id],
    enabled: id !== undefined,
    staleTime: 'static',
    async queryFn() {
      let role = '';
      await request('GET', '/api/v1/namespaces', { onHeaders: (all) => (role = all.get('x-whisp-role') ?? '') });
      return role;
    },
  });
  return ROLES.find((role) => role === data);
}

/** Why the key cannot do what needs the role `needed`. `undefined` if it can, or while its role is unknown. */
export function useRefusal(needed: Role = 'viewer'): string | undefined {
  const role = useRole();
  if (!role || ROLES.indexOf(role) >= ROLES.indexOf(needed)) return undefined;
  return `This needs the role '${needed}', but your key has the role '${role}'.`;
}
