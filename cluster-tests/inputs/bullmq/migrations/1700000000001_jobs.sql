CREATE TABLE words_job (id bigserial PRIMARY KEY, text text NOT NULL, words integer);
