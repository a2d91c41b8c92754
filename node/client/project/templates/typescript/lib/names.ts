/** A deployment uploads the files and installs the packages that a function imports. */
export function displayName(name?: string): string {
  return String(name ?? '').trim() || 'world';
}
