/** The filters that usage and responses share. They are kept in the URL, so they apply to both tabs. */
import { Select } from '../../components';
import { useQueryParam } from '../../router';
import { useKeys, type Api } from './api';

/** The query that selects the filtered calls. */
export function useCallFilter(api: Api): { api: string; operation: string; key: string } {
  const [operation] = useQueryParam('operation');
  const [key] = useQueryParam('key');
  return { api: api.basePath, operation, key };
}

export function CallFilters({ api }: { api: Api }) {
  const keys = useKeys(api).data ?? [];
  const operations = [...api.operations.map(({ operation }) => operation), '(unmatched)'];
  return (
    <>
      <Filter
        name="operation"
        label="Operation"
        all="All operations"
        options={operations.map((value) => ({ value, label: value }))}
      />
      <Filter
        name="key"
        label="Key"
        all="All keys"
        options={keys.map(({ id, name }) => ({ value: id, label: name || id }))}
      />
    </>
  );
}

interface FilterProps {
  /** Of the parameter in the URL. */
  name: string;
  label: string;
  all: string;
  options: { value: string; label: string }[];
}

export function Filter({ name, label, all, options }: FilterProps) {
  const [value, setValue] = useQueryParam(name);
  // A link can select something that is no longer listed, such as a revoked key.
  const unlisted = value && !options.some((option) => option.value === value) ? [{ value, label: value }] : [];
  const choices = [...options, ...unlisted];
  if (choices.length === 0) return null;
  return (
    <Select
      label={label}
      hideLabel
      options={[{ value: '', label: all }, ...choices]}
      value={value}
      onChange={setValue}
    />
  );
}
