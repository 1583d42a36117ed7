CREATE TABLE public.numbers (
    number bigint
);
CREATE TABLE public.tidemill_marks (
    writer text NOT NULL,
    owner bigint NOT NULL,
    mark bigint
);
INSERT INTO public.numbers VALUES (0);
INSERT INTO public.numbers VALUES (2);
INSERT INTO public.numbers VALUES (4);
INSERT INTO public.numbers VALUES (6);
INSERT INTO public.numbers VALUES (8);
INSERT INTO public.numbers VALUES (1);
INSERT INTO public.numbers VALUES (3);
INSERT INTO public.numbers VALUES (5);
INSERT INTO public.numbers VALUES (7);
INSERT INTO public.numbers VALUES (9);
INSERT INTO public.tidemill_marks VALUES ('01a2df667fa576229fef7d9fc71d4c7a-0-0-b95e0024ec8c89c2', 2, 1);
INSERT INTO public.tidemill_marks VALUES ('01a2df667fa576229fef7d9fc71d4c7a-1-0-980b1e8e6ca4ca3c', 2, 1);
INSERT INTO public.tidemill_marks VALUES ('01a2df6687d17486819ff13a3d28c230-0-0-af71cbe6ab99c509', 1, 0);
INSERT INTO public.tidemill_marks VALUES ('01a2df6687d17486819ff13a3d28c230-1-0-96980ebebdb685d6', 1, 0);
ALTER TABLE ONLY public.tidemill_marks
    ADD CONSTRAINT tidemill_marks_pkey PRIMARY KEY (writer);
