import { useRoute } from '../../router';
import { PackageList } from './PackageList';
import { PackagePage } from './PackagePage';

export function PackagesSection() {
  const name = useRoute().segments[1];
  return name ? <PackagePage name={name} /> : <PackageList />;
}
