import { useRef, useState } from 'react';
import { Form } from 'react-aria-components/Form';

import { nameProblem } from '../../api/entities';
import { apiPath, BUILD_TIMEOUT_MS, hasStatus, request } from '../../api/http';
import { useConfig, useWrite } from '../../api/queries';
import { useRefusal } from '../../api/role';
import { Button, Card, Notice, Page, Select, Switch, TextField, toast } from '../../components';
import { Editor } from '../../editor';
import { links } from '../../links';
import { href, navigate, useRoute } from '../../router';
import { useDraft } from './drafts';
import { codeOf, ExecutableCard } from './Executable';
import { WEB_STRICT, webAnnotations } from './traits';

/** By runtime family. A web action's response is its `body`. */
const TEMPLATES: Record<string, string> = {
  nodejs: `function main({ name = 'world' }) {
  console.log(\`Greeting \${name}\`);
  return { body: { greeting: \`Hello, \${name}!\` } };
}
`,
  python: `def main(args):
    name = args.get("name", "world")
    print(f"Greeting {name}")
    return {"body": {"greeting": f"Hello, {name}!"}}
`,
  go: `package main

func Main(args map[string]interface{}) map[string]interface{} {
	return map[string]interface{}{"body": "Hello, world!"}
}
`,
  swift: `func main(args: Any) -> Any {
    return ["body": "Hello, world!"]
}
`,
  java: `import com.google.gson.JsonObject;

public class Main {
    public static JsonObject main(JsonObject args) {
        JsonObject response = new JsonObject();
        response.addProperty("body", "Hello, world!");
        return response;
    }
}
`,
  php: `<?php
function main(array $args): array
{
    return ['body' => 'Hello, world!'];
}
`,
  ruby: `def main(args)
  { 'body' => 'Hello, world!' }
end
`,
};

/** The families that take an executable as well as source code. */
const COMPILED = ['go', 'swift'];

export function NewAction() {
  const { runtimes, executableKinds } = useConfig();
  const kinds = Object.values(runtimes).flatMap((family) =>
    family.filter(({ deprecated }) => !deprecated).map(({ kind }) => kind),
  );
  const [name, setName] = useState(useRoute().query.get('name') ?? '');
  const [kind, setKind] = useState(runtimes.nodejs?.find((runtime) => runtime.default)?.kind ?? kinds[0] ?? 'sequence');
  const [isWeb, setWeb] = useState(false);
  const [isUploaded, setUploaded] = useState(false);
  const [components, setComponents] = useState('');
  const [file, setFile] = useState<File>();
  const [draft, changeDraft] = useDraft('');
  const form = useRef<HTMLFormElement>(null);
  const refusal = useRefusal('deployer');
  const language = kind.split(':')[0] ?? '';
  const template = TEMPLATES[language] ?? '';
  const code = draft?.code ?? template;
  const canCompile = COMPILED.includes(language) && !executableKinds.includes(kind);
  const needsExecutable = canCompile ? isUploaded : executableKinds.includes(kind);

  const create = useWrite(async () => {
    const exec =
      kind === 'sequence'
        ? { kind, components: qualifiedNames(components) }
        : { kind, code: needsExecutable ? await codeOf(file) : code };
    const body = { exec, annotations: isWeb ? [...webAnnotations(true), { key: WEB_STRICT, value: true }] : [] };
    await request('PUT', apiPath('actions', name), { body, timeoutMs: BUILD_TIMEOUT_MS });
    changeDraft(() => undefined);
    toast(`Created ${name}`);
    navigate(links.action(name, { tab: 'code' }));
  });

  function cancel() {
    changeDraft(() => undefined);
    navigate(href(['actions']));
  }

  return (
    <Page title="New action" parents={[{ label: 'Actions', href: href(['actions']) }]}>
      {refusal && <Notice tone="warning">{refusal}</Notice>}
      <Form
        ref={form}
        className="stack"
        onSubmit={(event) => {
          event.preventDefault();
          if (!create.isPending) create.mutate();
        }}
      >
        <Card>
          <div className="columns">
            <TextField
              label="Name"
              description="To put it in a package, write package/name."
              value={name}
              onChange={setName}
              validate={actionNameProblem}
              autoFocus
            />
            <Select
              label="Kind"
              options={[...kinds, 'sequence'].map((value) => ({ value, label: value }))}
              value={kind}
              onChange={setKind}
            />
          </div>
          <Switch label="Web action, callable without a namespace key" value={isWeb} onChange={setWeb} />
          {canCompile && <Switch label="Upload an executable" value={isUploaded} onChange={setUploaded} />}
        </Card>
        {kind === 'sequence' ? (
          <Card>
            <TextField
              label="Actions"
              description="One name on each line, in the order in which they run."
              rows={8}
              value={components}
              onChange={setComponents}
              validate={(text) => (text.trim() ? undefined : 'Enter at least one action.')}
            />
          </Card>
        ) : needsExecutable ? (
          <ExecutableCard kind={kind} canCompile={canCompile} file={file} onChange={setFile} />
        ) : (
          <Card
            title="Code"
            flush
            actions={
              <span className="hint">
                <kbd>Esc</kbd> then <kbd>Tab</kbd> leaves the editor
              </span>
            }
          >
            <Editor
              label="Source code"
              kind={kind}
              value={code}
              onChange={(code) => changeDraft(() => ({ code, base: template }))}
              onSave={() => form.current?.requestSubmit()}
            />
          </Card>
        )}
        {create.error && <Notice tone="danger">{explain(create.error)}</Notice>}
        <div className="row end">
          <Button onPress={cancel}>Cancel</Button>
          <Button needs="deployer" type="submit" variant="primary" isPending={create.isPending}>
            Create action
          </Button>
        </div>
      </Form>
    </Page>
  );
}

function actionNameProblem(name: string): string | undefined {
  const parts = name.split('/');
  return parts.length > 2 ? 'Packages cannot be nested.' : parts.map(nameProblem).find(Boolean);
}

function qualifiedNames(lines: string): string[] {
  const names = lines
    .split('\n')
    .map((line) => line.trim())
    .filter(Boolean);
  return names.map((name) => (name.startsWith('/') ? name : `/_/${name}`));
}

function explain(error: Error): string {
  if (hasStatus(error, 404)) return 'A package named here does not exist. Create it first, under Packages.';
  if (hasStatus(error, 409)) return 'This name is already used by an action, package, trigger or rule.';
  return error.message;
}
