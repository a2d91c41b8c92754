const BOOKS = [
  { id: 1, title: 'Frankenstein' },
  { id: 2, title: 'The Time Machine' },
];

/**
 * Serves `/library/books` and `/library/books/{id}`. The gateway passes the whole path in `__ow_path`.
 * @param {{__ow_path: string}} params
 * @returns {{statusCode: number, body: unknown}}
 */
function main({ __ow_path: path }) {
  const [, , , id] = path.split('/');
  const found = id ? BOOKS.find((book) => String(book.id) === id) : BOOKS;
  return found ? { statusCode: 200, body: found } : { statusCode: 404, body: { error: 'no such book' } };
}
