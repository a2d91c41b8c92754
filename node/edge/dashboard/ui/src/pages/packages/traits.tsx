import type { PackageSummary } from '../../api/types';
import { Badge } from '../../components';

/** The qualified name of the package that a binding refers to. */
export function providerOf({ binding }: PackageSummary): string | undefined {
  return binding && binding.name ? `/${binding.namespace}/${binding.name}` : undefined;
}

export function PackageBadge({ of }: { of: PackageSummary }) {
  if (providerOf(of)) return <Badge tone="info">binding</Badge>;
  return of.publish ? <Badge tone="accent">shared</Badge> : <Badge>private</Badge>;
}
