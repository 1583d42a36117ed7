CREATE TABLE public.numbers (
    number bigint
);
CREATE TABLE public.tidemill_marks (
    writer text NOT NULL,
    owner bigint NOT NULL,
    mark bigint
);
INSERT INTO public.numbers VALUES (1);
INSERT INTO public.numbers VALUES (3);
INSERT INTO public.numbers VALUES (5);
INSERT INTO public.numbers VALUES (7);
INSERT INTO public.numbers VALUES (9);
INSERT INTO public.numbers VALUES (0);
INSERT INTO public.numbers VALUES (2);
INSERT INTO public.numbers VALUES (4);
INSERT INTO public.numbers VALUES (6);
INSERT INTO public.numbers VALUES (8);
INSERT INTO public.tidemill_marks VALUES ('01a2fc22fff677568beaea2d48e291f7-1-0-95b9ec27b1235bae', 2, 1);
INSERT INTO public.tidemill_marks VALUES ('01a2fc22fff677568beaea2d48e291f7-0-0-bba2f2db67f63685', 2, 1);
INSERT INTO public.tidemill_marks VALUES ('01a2fc230cb27281b54f6a2f3eafa5d4-1-0-b77252f31fafaf6e', 1, 0);
INSERT INTO public.tidemill_marks VALUES ('01a2fc230cb27281b54f6a2f3eafa5d4-0-0-9935b2f288eca9bb', 1, 0);
ALTER TABLE ONLY public.tidemill_marks
    ADD CONSTRAINT tidemill_marks_pkey PRIMARY KEY (writer);
