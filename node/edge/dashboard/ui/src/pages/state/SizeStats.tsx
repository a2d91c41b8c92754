import { Meter, Stat, Stats } from '../../components';
import { formatBytes, formatCount, formatPercent } from '../../format';
import type { Size } from './api';

const NEARLY_FULL = 0.9;

export function SizeStats({ size: { keys, bytesUsed, bytesAllowed } }: { size: Size }) {
  const share = bytesUsed / bytesAllowed;
  const meter = (
    <Meter
      label="Share of the limit"
      value={bytesUsed}
      max={bytesAllowed}
      text={`${formatPercent(Math.round(share * 1000) / 1000)} of ${formatBytes(bytesAllowed)}`}
      tone={share >= NEARLY_FULL ? 'danger' : undefined}
    />
  );
  return (
    <Stats>
      <Stat label="State keys" value={formatCount(keys)} />
      <Stat label="State size" value={formatBytes(bytesUsed)} hint={meter} />
    </Stats>
  );
}
