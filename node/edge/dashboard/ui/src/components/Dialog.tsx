import type { ReactNode } from 'react';
import { Dialog } from 'react-aria-components/Dialog';
import { Form } from 'react-aria-components/Form';
import { Heading } from 'react-aria-components/Heading';
import { Modal, ModalOverlay } from 'react-aria-components/Modal';
import { flushSync } from 'react-dom';

import type { Check, NoCheck } from '../api/dependents';
import { useWrite } from '../api/queries';
import { Button, IconButton } from './Button';
import { useDependents, type Clearance } from './Dependents';
import { Notice } from './states';

interface DialogProps {
  title: string;
  submitLabel: string;
  /** What the dialog deletes or replaces. `onSubmit` runs only once the user has accepted what would be lost. */
  check: Check | NoCheck;
  /** If it resolves, the dialog closes and all queries reload. If it rejects, the dialog shows the error. */
  onSubmit: (clearance: Clearance) => Promise<unknown>;
  onClose: () => void;
  children: ReactNode;
}

/** A modal form, open while it is rendered. Give its first field `autoFocus`. */
export function FormDialog(props: DialogProps) {
  return <ModalForm {...props} role="dialog" />;
}

/** Asks before a destructive operation. The focus starts on Cancel. */
export function ConfirmDialog(props: DialogProps) {
  return <ModalForm {...props} role="alertdialog" />;
}

/** A modal that changes nothing, so a click beside it closes it too. */
export function InfoDialog({ title, onClose, children }: Pick<DialogProps, 'title' | 'onClose' | 'children'>) {
  return (
    <ModalOverlay className="overlay" isOpen isDismissable onOpenChange={onClose}>
      <Modal className="modal">
        <Dialog className="stack">
          <div className="row between">
            <Heading slot="title">{title}</Heading>
            <IconButton icon="close" label="Close" onPress={onClose} />
          </div>
          {children}
        </Dialog>
      </Modal>
    </ModalOverlay>
  );
}

function ModalForm({
  title,
  submitLabel,
  check,
  onSubmit,
  onClose,
  children,
  role,
}: DialogProps & { role: 'dialog' | 'alertdialog' }) {
  const dependents = useDependents(check);
  const write = useWrite(async () => onSubmit(await dependents.clear()));
  const isDestructive = role === 'alertdialog';
  return (
    <ModalOverlay className="overlay" isOpen onOpenChange={onClose} isKeyboardDismissDisabled={write.isPending}>
      <Modal className="modal">
        <Dialog role={role}>
          <Form
            className="stack"
            onSubmit={(event) => {
              event.preventDefault();
              // After a deferred render, the page could still be inert when the focus should return to it.
              if (!write.isPending) write.mutate(undefined, { onSuccess: () => flushSync(onClose) });
            }}
          >
            <Heading slot="title">{title}</Heading>
            {children}
            {dependents.findings}
            {write.error && <Notice tone="danger">{write.error.message}</Notice>}
            <div className="row end">
              <Button onPress={onClose} autoFocus={isDestructive} isDisabled={write.isPending}>
                Cancel
              </Button>
              <Button type="submit" variant={isDestructive ? 'danger' : 'primary'} isPending={write.isPending}>
                {submitLabel}
              </Button>
            </div>
          </Form>
        </Dialog>
      </Modal>
    </ModalOverlay>
  );
}
