/** The upload for kinds that run an executable. */
import { FileTrigger } from 'react-aria-components/FileTrigger';

import { Button, Card } from '../../components';
import { formatBytes } from '../../format';

/** Browsers limit the length of a string. The node has its own limit, which is usually lower. */
const MAX_BYTES = 256 * 1024 * 1024;
/** How an ELF file, a zip file and a gzip file begin. */
const SIGNATURES = ['\x7fELF', 'PK\x03\x04', '\x1f\x8b'];

interface Props {
  kind: string;
  canCompile: boolean;
  file?: File;
  onChange: (file: File) => void;
}

export function ExecutableCard({ kind, canCompile, file, onChange }: Props) {
  return (
    <Card title="Executable">
      <div className="stack">
        <p className="muted">
          {!canCompile && `This host cannot compile source code for ${kind}. `}
          Upload a Linux executable or <code>#!</code> script that speaks the ActionLoop protocol, or a zip file that
          holds one named <code>exec</code>.
        </p>
        <div className="row">
          <FileTrigger onSelect={(files) => files?.[0] && onChange(files[0])}>
            <Button>Choose file</Button>
          </FileTrigger>
          <span className="truncate" role="status">
            {file ? `${file.name} (${formatBytes(file.size)})` : 'No file chosen'}
          </span>
        </div>
      </div>
    </Card>
  );
}

/** The action's `exec.code`: base64, or the text of a script, which can then be edited. */
export async function codeOf(file: File | undefined): Promise<string> {
  if (!file) throw new Error('Choose the file to upload.');
  if (file.size > MAX_BYTES) {
    throw new Error(`${file.name} is larger than ${formatBytes(MAX_BYTES)}. Upload it with whisp action create.`);
  }
  const start = String.fromCharCode(...new Uint8Array(await file.slice(0, 5).arrayBuffer()));
  if (/^(\xef\xbb\xbf)?#!/.test(start)) {
    const text = await file.text();
    // Decoding replaces bytes that are not UTF-8.
    if (!text.includes('\ufffd')) return text;
  } else if (!SIGNATURES.some((signature) => start.startsWith(signature))) {
    throw new Error(`${file.name} is not a Linux executable, a script or a zip file. Compile it for Linux first.`);
  }
  return base64Of(file);
}

function base64Of(file: File): Promise<string> {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve((reader.result as string).replace(/^.*,/, ''));
    reader.onerror = () => reject(new Error(`${file.name} could not be read. Choose it again.`));
    reader.readAsDataURL(file);
  });
}
