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
INSERT INTO public.tidemill_marks VALUES ('01a2c5e3e475743eb0da96580e6833da-0-0-95bbbbc385ba2c9e', 2, 1);
INSERT INTO public.tidemill_marks VALUES ('01a2c5e3e475743eb0da96580e6833da-1-0-af374587d7e92593', 2, 1);
INSERT INTO public.tidemill_marks VALUES ('01a2c5e3f12876b7a57955574e6438f5-0-0-89ed14c580a6154c', 1, 0);
INSERT INTO public.tidemill_marks VALUES ('01a2c5e3f12876b7a57955574e6438f5-1-0-bd406f4b33d1bd87', 1, 0);
ALTER TABLE ONLY public.tidemill_marks
    ADD CONSTRAINT tidemill_marks_pkey PRIMARY KEY (writer);
