/** Gateway APIs, at `#/apis`. An API's page is at `#/apis/BASE_PATH`, with the base path as one encoded segment. */
import { useRoute } from '../../router';
import { ApiList } from './ApiList';
import { ApiPage } from './ApiPage';

export function ApisSection() {
  const [, ...path] = useRoute().segments;
  // A base path typed without encoding, as in `#/apis/shop/v2`, works too.
  return path.length === 0 ? <ApiList /> : <ApiPage basePath={path.join('/').replace(/^\/?/, '/')} />;
}
