//! Posts numbers in batches to a local nginx, and prints its log. `make example-http` runs it.

use tidemill::{BatchOptions, Environment, Json, UserError};
use tidemill_http::HttpSink;
use tidemill_test_servers::Service;

fn main() -> Result<(), UserError> {
    let (nginx, env) = (Service::nginx(), Environment::from_args()?);
    let sink =
        HttpSink::new(format!("http://{}", nginx.address), Json::new()).json_array().header("Authorization", "mill");
    env.generate_sequence(0..10, None).sink_in_batches(sink, BatchOptions::default().max_items(4));
    env.execute("post")?;
    print!("{}", std::fs::read_to_string(nginx.folder.path("requests"))?);
    Ok(())
}
