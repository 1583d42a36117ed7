//! Runs `shop.sql` on a cluster through bad rows, a frozen database, a killed leader and a rescale.

use tidemill_test_broker::Broker;
use tidemill_test_servers::{LocalCluster, Postgres, Service, output, s3_options, until};

const ORDERS_PER_STEP: usize = 300;
const TABLES: &str = "
    CREATE TABLE customers (id int PRIMARY KEY, city text); ALTER TABLE customers REPLICA IDENTITY FULL;
    CREATE TABLE products (id int PRIMARY KEY, price numeric(10, 2)); ALTER TABLE products REPLICA IDENTITY FULL;
    INSERT INTO customers SELECT n, 'city ' || n FROM generate_series(0, 19) AS n;
    INSERT INTO products VALUES (0, 1.50), (1, 20), (2, 0.99);
    CREATE TABLE customer_mirror (LIKE customers INCLUDING ALL);
    CREATE TABLE product_mirror (LIKE products INCLUDING ALL);
    CREATE TABLE sales (id int PRIMARY KEY, city text, price numeric(10, 2), note text);
    CREATE TABLE errors (origin text, reason text, record text)";

#[cfg(not(test))]
fn main() {
    let (_registry, url) = Service::schema_registry();
    run(&Broker::start(), &url);
}

struct Shop {
    cluster: LocalCluster,
    postgres: Postgres,
    s3: Service,
    /// The script without its job.
    tables: String,
    orders: usize,
}

impl Shop {
    /// Runs statements embedded, with the script's tables.
    fn sql(&self, statements: &str) -> String {
        let script = format!("{} RESET; {statements}", self.tables);
        let mut command = self.cluster.command(&["sql", "--json", "-e", &script]);
        output(command.env_remove("TIDEMILL_COORDINATORS").envs(s3_options(&self.s3.address)))
    }

    /// Sends orders, and changes what they are joined with. The customer 0 and the product 0 stay as they are.
    fn trade(&mut self, fault: &str) {
        let orders =
            (self.orders..self.orders + ORDERS_PER_STEP).map(|id| format!("({id}, {}, {}, 'ok')", id % 20, id % 3));
        self.sql(&format!("INSERT INTO orders VALUES {}", orders.collect::<Vec<_>>().join(", ")));
        self.orders += ORDERS_PER_STEP;
        self.postgres.sql(
            "UPDATE customers SET city = city || '+' WHERE id % 2 = 1; UPDATE products SET price = price + id;
            DELETE FROM customers WHERE id = (SELECT max(id) FROM customers)",
        );
        println!("{} orders are sent; next comes {fault}", self.orders);
    }

    fn compare(&self) {
        let sql = |query: &str| self.postgres.sql(query);
        let last = self.orders - 1;
        let expected = sql(&format!(
            "SELECT n, city, price, 'ok' FROM generate_series(0, {last}) AS n, customers AS c, products AS p
            WHERE c.id = n % 20 AND p.id = n % 3 ORDER BY 1"
        ));
        until("the sales equal PostgreSQL's own join", || sql("TABLE sales ORDER BY 1") == expected);
        self.cluster.stop();
        assert_eq!(sql("TABLE sales ORDER BY 1"), expected);
        assert_eq!(sql("TABLE customer_mirror ORDER BY 1"), sql("TABLE customers ORDER BY 1"));
        assert_eq!(sql("TABLE product_mirror ORDER BY 1"), sql("TABLE products ORDER BY 1"));
        assert_eq!(sql("SELECT origin FROM errors ORDER BY 1"), "orders\npublic.sales");
        let lake = self.sql("SELECT COUNT(*) AS n, COUNT(DISTINCT id) AS ids FROM lake");
        assert_eq!(lake, format!(r#"{{"n":{0},"ids":{0}}}"#, self.orders + 1));
        println!("Both mirrors and all {} sales are exact, and the lake has {lake}.", expected.lines().count());
        println!("The errors are:\n{}", sql("SELECT origin, left(reason, 80) FROM errors"));
    }
}

pub(crate) fn run(broker: &Broker, registry: &str) {
    let postgres = Postgres::start();
    let s3 = Service::s3();
    let mut cluster = LocalCluster::start_with(3, &s3_options(&s3.address));
    postgres.sql(TABLES);
    broker.create_topic("shop-orders", 2);
    let script = include_str!("shop.sql")
        .replace("{checkpoints}", &cluster.folder.path("checkpoints"))
        .replace("{port}", &postgres.port)
        .replace("{user}", postgres.setting("user"))
        .replace("{password}", &cluster.folder.write("password", postgres.setting("password")))
        .replace("{brokers}", &broker.address)
        .replace("{registry}", registry);
    cluster.job = output(&mut cluster.command(&["sql", "-d", "-p", "1", "-e", &script]));
    let tables = script.split("EXECUTE").take(1).collect();
    let mut shop = Shop { cluster, postgres, s3, tables, orders: 0 };

    shop.trade("a message that is no Avro, and a text that PostgreSQL refuses");
    broker.fill("shop-orders", [(0, 0, "no Avro")]);
    shop.sql("INSERT INTO orders VALUES (-1, 0, 0, CHR(0))");
    shop.cluster.await_checkpoint();

    shop.trade("a frozen database");
    let mut frozen = None;
    shop.cluster.await_restart(|_| frozen = Some(shop.postgres.freeze()));
    drop(frozen);
    shop.cluster.await_checkpoint();

    shop.trade("a killed leader");
    shop.cluster.kill_leader();
    shop.cluster.await_checkpoint();

    shop.trade("a rescale");
    output(&mut shop.cluster.command(&["rescale", "shop", "-p", "2"]));

    shop.trade("the comparison");
    shop.compare();
}
