//! Secured clusters of real processes, operated through the command line.

mod bad_input;
mod certificates;
mod changes;
mod links;
mod own_certificates;
mod probes;
mod restarts;
mod site;
mod strangers;
mod submissions;
mod upgrade;
mod users;
