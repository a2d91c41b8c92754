import { apiLink } from './api';

/** Stands in for a URL that the key or token policy of the API `basePath` closes. */
export function ClosedBy({ basePath }: { basePath: string }) {
  return (
    <span className="muted">
      Closed by the API <a href={apiLink(basePath)}>{basePath}</a>
    </span>
  );
}
