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
INSERT INTO public.tidemill_marks VALUES ('01a2b0b19b5675319f8a80c62c5ec5e6-0-0-a7232a20f9757294', 2, 1);
INSERT INTO public.tidemill_marks VALUES ('01a2b0b19b5675319f8a80c62c5ec5e6-1-0-b25ea449eeb86495', 2, 1);
INSERT INTO public.tidemill_marks VALUES ('01a2b0b1a062772f9ed00c1b224097a6-0-0-a982efa52251394d', 1, NULL);
INSERT INTO public.tidemill_marks VALUES ('01a2b0b1a062772f9ed00c1b224097a6-1-0-89f92301df3a3039', 1, NULL);
ALTER TABLE ONLY public.tidemill_marks
    ADD CONSTRAINT tidemill_marks_pkey PRIMARY KEY (writer);
