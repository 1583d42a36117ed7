//! Runs a job twice against a local NATS server, whose stream discards the repeats. `make example-nats` runs it.

use tidemill::{BatchOptions, Environment, Json, UserError};
use tidemill_nats::{ConnectOptions, NatsSink};
use tidemill_test_servers::Service;

fn main() -> Result<(), UserError> {
    let (nats, runtime) = (Service::nats(), tokio::runtime::Runtime::new()?);
    let certificate = nats.certificate.clone();
    let login = move || ConnectOptions::with_token("mill".into()).add_root_certificates(certificate.clone().into());
    let client = runtime.block_on(login().connect(&nats.address))?;
    let mut stream = runtime.block_on(async { async_nats::jetstream::new(client).create_stream("numbers").await })?;

    let sink = NatsSink::new(&nats.address, |_| "numbers".to_owned(), Json::new());
    let sink = sink.message_id(u64::to_string).connect_with(move || Ok(login()));
    for run in 1..=2 {
        let env = Environment::from_args()?;
        env.generate_sequence(0..100, None).sink_in_batches(sink.clone(), BatchOptions::default());
        env.execute("publish")?;
        println!("after run {run}, the stream has {} messages", runtime.block_on(stream.info())?.state.messages);
    }
    Ok(())
}
