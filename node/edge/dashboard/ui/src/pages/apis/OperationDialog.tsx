import { useState } from 'react';

import { CREATES } from '../../api/dependents';
import { annotation, nameWithin } from '../../api/entities';
import { apiPath, hasStatus, request } from '../../api/http';
import { useConfig } from '../../api/queries';
import { useNamespace } from '../../api/session';
import type { Action } from '../../api/types';
import { FormDialog, Select, TextField, toast } from '../../components';
import { shellWord } from '../../format';
import { navigate } from '../../router';
import { qualifyAction } from '../triggers/feeds';
import { ActionField } from '../triggers/NameField';
import { apiLink, manage, useApis } from './api';

const METHODS = ['GET', 'POST', 'PUT', 'PATCH', 'DELETE', 'HEAD', 'OPTIONS', 'ANY'].map((value) => ({
  value,
  label: value,
}));
const RESPONSE_TYPES = [
  { value: 'json', label: 'json: the result is the body' },
  { value: 'http', label: 'http: the result has statusCode, headers and body' },
  ...['text', 'html', 'svg'].map((value) => ({ value, label: `${value}: the result's member "${value}" is the body` })),
];

/** Adds an operation as `wsk api create` does. Without `basePath` it asks for one, which creates the API. */
export function OperationDialog({ basePath: given, onClose }: { basePath?: string; onClose: () => void }) {
  const [basePath, setBasePath] = useState(given ?? '');
  const [method, setMethod] = useState('GET');
  const [path, setPath] = useState('');
  const [action, setAction] = useState('');
  const [responseType, setResponseType] = useState('json');
  const { apiUrl } = useConfig();
  const namespace = useNamespace();
  const apis = useApis();
  const parameters = [...path.matchAll(/\/\{([^/{}]+)\}(?=\/|$)/g)].map(([, name]) => ({
    name,
    in: 'path',
    required: true,
    type: 'string',
  }));

  async function create() {
    const name = nameWithin(namespace, qualifyAction(action.trim()) ?? '');
    if (!name) throw new Error('Choose an action of your own namespace.');
    const { isApp, secureKey } = await readTarget(name);
    // The node would replace an existing operation without a word.
    const existing = (await apis.refetch({ throwOnError: true })).data?.apis.find((api) => api.basePath === basePath);
    if (existing?.operations.some(({ operation }) => operation === `${method} ${path}`)) {
      throw new Error(`${method} ${path} already exists in ${basePath}.`);
    }
    const backendUrl = `${apiUrl}/api/v1/web/${namespace}/${name.includes('/') ? name : `default/${name}`}.http`;
    const apidoc = {
      namespace,
      gatewayBasePath: basePath,
      gatewayPath: path,
      gatewayMethod: method,
      pathParameters: parameters,
      // A new API takes no cookies from the pages of other origins.
      'x-whisp-credentials': 'listed-origins',
      'x-whisp-protect-parameters': true,
      // The node requires `authkey` and ignores its value.
      action: { namespace, name, backendMethod: method, backendUrl, authkey: 'unused', secureKey },
    };
    const query = { responsetype: isApp || parameters.length ? 'http' : responseType };
    const created = await manage<{ apidoc: { basePath: string } }>('POST', 'createApi', { query, body: { apidoc } });
    toast(`Added ${method} ${path}`);
    if (!given) navigate(apiLink(created.apidoc.basePath));
  }

  return (
    <FormDialog
      check={CREATES}
      title={given ? `New operation in ${given}` : 'New API'}
      submitLabel={given ? 'Add operation' : 'Create API'}
      onSubmit={create}
      onClose={onClose}
    >
      {!given && (
        <TextField
          label="Base path"
          placeholder="/shop"
          value={basePath}
          onChange={setBasePath}
          validate={pathProblem}
          autoFocus
        />
      )}
      <TextField
        label="Path"
        placeholder="/items"
        description="Follows the base path. A segment such as {id} matches any value."
        value={path}
        onChange={setPath}
        validate={pathProblem}
        autoFocus={Boolean(given)}
      />
      <Select label="Method" options={METHODS} value={method} onChange={setMethod} />
      <ActionField label="Web action" value={action} onChange={setAction} />
      {parameters.length ? (
        <p className="hint">
          With a path parameter the response type is http: the result has statusCode, headers and body.
        </p>
      ) : (
        <Select label="Response type" options={RESPONSE_TYPES} value={responseType} onChange={setResponseType} />
      )}
    </FormDialog>
  );
}

function pathProblem(path: string): string | undefined {
  return path.startsWith('/') ? undefined : 'Enter a path that begins with a slash.';
}

/** Whether `name` is an app, or else the secret that the gateway must send to that web action, if it has one. */
async function readTarget(name: string): Promise<{ isApp: boolean; secureKey?: unknown }> {
  const action = await request<Action>('GET', apiPath('actions', name), { query: { code: false } }).catch(
    (error: unknown) => {
      throw hasStatus(error, 404) ? new Error(`The action ${name} does not exist.`) : error;
    },
  );
  if (annotation(action, 'whisp-app')) return { isApp: true };
  if (annotation(action, 'web-export') !== true) {
    throw new Error(`${name} is not a web action. Make it one with: whisp action update ${shellWord(name)} --web true`);
  }
  const secret = annotation(action, 'require-whisk-auth');
  return { isApp: false, secureKey: typeof secret === 'boolean' ? undefined : secret };
}
