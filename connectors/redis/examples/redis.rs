//! Counts words into a local Redis. `make example-redis` runs it.

use tidemill::{BatchOptions, Environment, Json, UserError};
use tidemill_redis::RedisSink;
use tidemill_test_servers::Service;

fn main() -> Result<(), UserError> {
    let (redis, env) = (Service::redis(), Environment::from_args()?);
    let sink = RedisSink::new(
        format!("redis://:mill@{}", redis.address),
        |(word, _): &(String, u64)| word.clone(),
        Json::new(),
    );
    env.from_collection("to be or not to be".split(' ').map(|word| (word.to_owned(), 1_u64)).collect::<Vec<_>>())
        .key_by(|pair| pair.0.clone())
        .sum(|pair| &mut pair.1)
        .sink_in_batches(sink, BatchOptions::default());
    env.execute("count")?;
    println!("{}", redis.redis_cli("MGET to be or not"));
    Ok(())
}
