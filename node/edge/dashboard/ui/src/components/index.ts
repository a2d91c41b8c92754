export { Button, CopyButton, IconButton, LinkButton } from './Button';
export {
  Badge,
  Card,
  Command,
  Copyable,
  Facts,
  Meter,
  Page,
  Stat,
  Stats,
  Time,
  Timestamp,
  TIMESTAMP_WIDTHS,
  type Tone,
} from './content';
export type { Clearance } from './Dependents';
export { ConfirmDialog, FormDialog, InfoDialog } from './Dialog';
export { JsonField, SearchField, Segmented, Select, Switch, TextField } from './fields';
export { Icon, type IconName } from './Icon';
export * from './Items';
export { JsonView, TextView } from './JsonView';
export { Plot, type Series } from './Plot';
export { EmptyState, ErrorState, Loaded, Loading, Notice } from './states';
export { Table, type Column } from './Table';
export { Tabs } from './Tabs';
export { toast } from './Toasts';
