import { useQuery } from '@tanstack/react-query';
import { useEffect } from 'react';

import { annotation, ifUnchanged, nameWithin } from '../../api/entities';
import { apiPath, BUILD_TIMEOUT_MS, request } from '../../api/http';
import { queryClient, useWrite } from '../../api/queries';
import { useNamespace } from '../../api/session';
import type { Action } from '../../api/types';
import { Badge, Button, Card, Command, EmptyState, Loaded, Notice, toast } from '../../components';
import { Editor } from '../../editor';
import { shellWord } from '../../format';
import { EntityLink } from '../references';
import { useDraft, type Draft } from './drafts';
import { strictByDefault } from './traits';

interface CodeProps {
  name: string;
  /** Without its code. */
  action: Action;
  isReadOnly: boolean;
}

/** The editor, or what the action has in place of source code. */
export function Code(props: CodeProps) {
  const { exec } = props.action;
  const [draft] = useDraft(props.name);
  // A draft stays in the editor even if someone has since replaced the code with an archive or a sequence.
  if (draft) return <Source {...props} />;
  if (exec.components) return <Components names={exec.components} />;
  return exec.binary ? <NoSource {...props} /> : <Source {...props} />;
}

/** The code with the editor's line endings. Empty for an action without source code. */
function sourceOf({ exec }: Action): string {
  return exec.binary ? '' : (exec.code ?? '').replace(/\r\n?/g, '\n');
}

function Source(props: CodeProps) {
  const { name, action, isReadOnly } = props;
  const path = apiPath('actions', name);
  const queryKey = ['source', name];
  const query = useQuery({
    queryKey,
    queryFn: ({ signal }) => request<Action>('GET', path, { query: { largeFiles: true }, signal }),
    staleTime: 'static',
    gcTime: 0,
  });
  const { data: stored, refetch } = query;
  const isOutdated = stored !== undefined && stored.updated !== action.updated;
  useEffect(() => {
    if (isOutdated) void refetch();
  }, [isOutdated, action.updated, refetch]);

  const [draft, changeDraft] = useDraft(name);
  const source = stored ? sourceOf(stored) : '';
  const hasConflict = draft !== undefined && stored !== undefined && draft.base !== source;
  const hasSource = stored?.exec.code !== undefined && !stored.exec.binary;

  const save = useWrite(async ({ code, base }: Draft) => {
    // Only a change of the code is a conflict, so the write is conditional on this read and not on the first.
    const current = await request<Action>('GET', path);
    await queryClient.cancelQueries({ queryKey });
    queryClient.setQueryData(queryKey, current);
    if (sourceOf(current) !== base) return;
    // An update keeps whatever it leaves out: parameters, annotations and limits.
    const exec = { ...current.exec, code: current.exec.code?.includes('\r\n') ? code.replaceAll('\n', '\r\n') : code };
    // The editor shows the source of a built action, which would not run as it is.
    const isBuilt = annotation(current, 'whisp-built') !== undefined;
    const query = { ...ifUnchanged(current), ...(isBuilt && { build: true }) };
    const body = { exec, annotations: strictByDefault(current) };
    const options = { query, body, ...(isBuilt && { timeoutMs: BUILD_TIMEOUT_MS }) };
    const saved = await request<Action>('PUT', path, options);
    queryClient.setQueryData(queryKey, saved);
    // What was typed during the request remains unsaved.
    changeDraft((latest) => latest && { code: latest.code, base: code });
    toast(`Saved version ${saved.version}`);
  });
  const onSave = () => {
    if (draft && !hasConflict && !save.isPending) save.mutate(draft);
  };

  if (stored && !hasSource && !draft) return <NoSource {...props} />;
  const discard = () => changeDraft(() => undefined);
  const controls = !isReadOnly && (
    <>
      {draft && <Badge tone="warning">Unsaved</Badge>}
      {draft && !hasConflict && (
        <Button variant="quiet" onPress={discard}>
          Discard
        </Button>
      )}
      <Button
        variant={draft ? 'primary' : 'default'}
        onPress={onSave}
        isDisabled={!draft || hasConflict}
        isPending={save.isPending}
      >
        Save
      </Button>
    </>
  );
  return (
    <Card title="Code" actions={controls} flush>
      {hasConflict && !save.isPending && (
        <Notice
          tone="warning"
          action={
            <>
              <Button onPress={discard}>Load their version</Button>
              {hasSource && (
                <Button onPress={() => save.mutate({ code: draft.code, base: source })}>Overwrite with mine</Button>
              )}
            </>
          }
        >
          Someone else changed this code while you were editing it.
        </Notice>
      )}
      {save.error && <Notice tone="danger">Not saved. {save.error.message}</Notice>}
      <Loaded query={query}>
        {({ exec }) => (
          <Editor
            label="Source code"
            kind={exec.kind}
            value={draft?.code ?? source}
            isReadOnly={isReadOnly}
            onChange={(code) => changeDraft((latest) => ({ code, base: latest?.base ?? source }))}
            onSave={onSave}
          />
        )}
      </Loaded>
      <p className="card-footer row between">
        <span>
          {isReadOnly ? (
            'Read-only'
          ) : (
            <>
              <kbd>Ctrl</kbd> or <kbd>⌘</kbd> <kbd>S</kbd> saves
            </>
          )}{' '}
          · <kbd>Esc</kbd> then <kbd>Tab</kbd> leaves the editor
        </span>
        <span>Version {stored?.version ?? action.version}</span>
      </p>
    </Card>
  );
}

function NoSource({ name, action: { exec }, isReadOnly }: CodeProps) {
  const update = exec.binary && !isReadOnly && (
    <Command>{`whisp action update ${shellWord(name)} FOLDER --kind ${shellWord(exec.kind)}`}</Command>
  );
  return (
    <Card title="Code">
      <EmptyState icon="package" title="No source code to show" action={update}>
        {exec.binary
          ? 'This action was deployed as an archive or a binary.'
          : exec.image
            ? `This action runs the image ${exec.image}.`
            : 'This action is built into Whisp.'}
      </EmptyState>
    </Card>
  );
}

function Components({ names }: { names: string[] }) {
  const namespace = useNamespace();
  return (
    <Card title="Sequence">
      <p className="muted">Each action receives the result of the one before it.</p>
      <ol className="components">
        {names.map((qualified, index) => {
          const name = nameWithin(namespace, qualified);
          return <li key={index}>{name ? <EntityLink kind="action" name={name} /> : qualified}</li>;
        })}
      </ol>
    </Card>
  );
}
