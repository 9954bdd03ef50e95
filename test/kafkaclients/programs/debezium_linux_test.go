package programs

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

const connector = `{"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
	"database.hostname": "127.0.0.1", "database.port": "%s", "database.user": "shop", "database.dbname": "postgres",
	"topic.prefix": "shop", "exactly.once.support": "required"}`

func TestDebeziumCopiesEachRowOnce(t *testing.T) {
	const section = "kafka.md#Kafka Connect and Debezium"
	r := newRun(t, "connect", section, nil)
	port, sql := r.startPostgres()
	sql("CREATE TABLE orders (id integer PRIMARY KEY)")
	r.feed = func(number int) { sql(fmt.Sprintf("INSERT INTO orders VALUES (%d)", number)) }
	rest := r.reserve()
	r.configure(section, "listeners=http://"+rest, "plugin.discovery=service_load")
	r.create("shop.public.orders", "__debezium-heartbeat.shop")
	r.follow(regexp.MustCompile(`"after":\{"id":(\d+)`), "shop.public.orders")
	start := func() { r.java("org.apache.kafka.connect.cli.ConnectDistributed", "application.properties") }
	start()

	r.await("Connect had the connector", func() bool {
		request, err := http.NewRequestWithContext(r.ctx, http.MethodPut, "http://"+rest+"/connectors/shop/config",
			strings.NewReader(fmt.Sprintf(connector, port)))
		r.must(err)
		request.Header.Set("Content-Type", "application/json")
		answer, err := http.DefaultClient.Do(request)
		if err != nil {
			return false
		}
		defer answer.Body.Close()

		if answer.StatusCode == http.StatusBadRequest {
			_ = answer.Write(t.Output())
			t.Fatal("Connect refused the connector")
		}
		return answer.StatusCode < http.StatusMultipleChoices
	})

	r.survive(r.kill, start)
}

// reserve returns a free address.
func (r *run) reserve() string {
	var ports launch.Ports
	r.Cleanup(ports.Close)
	address, err := ports.Reserve("127.0.0.1")
	r.must(err)
	return address
}

// startPostgres starts Debian's PostgreSQL with an empty database, and returns its port and a way to run statements.
func (r *run) startPostgres() (port string, sql func(string)) {
	installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if len(installed) == 0 {
		need(r.T, errors.New("there is no PostgreSQL; apt-get install postgresql"))
	}

	bin := filepath.Dir(installed[0])
	dir, err := os.MkdirTemp("", "waxwing-postgres-") // other users cannot enter the folders of the test
	r.must(err)
	r.Cleanup(func() { r.must(os.RemoveAll(dir)) })
	var under []string
	if os.Getuid() == 0 { // PostgreSQL refuses root
		under = []string{"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "--pdeathsig=keep"}
		r.must(os.Chown(dir, 65534, 65534))
	}

	initdb := r.spawn(launch.Options{Binary: filepath.Join(bin, "initdb"), Under: under, Dir: dir,
		Args: []string{"--pgdata=data", "--username=shop", "--auth=trust", "--no-sync", "--no-locale", "--encoding=UTF8"}})
	r.must(initdb.Wait())
	host, port, _ := net.SplitHostPort(r.reserve())
	server := r.spawn(launch.Options{Binary: installed[0], Under: under, Dir: dir,
		Args: []string{"-D", "data", "-h", host, "-p", port, "-k", "", "-c", "wal_level=logical"}})
	r.Cleanup(func() { // after SIGKILL it would leave its shared memory behind
		_ = server.Signal(os.Interrupt)
		<-server.Done()
	})

	server.AwaitLog("ready to accept connections")
	return port, func(statement string) {
		psql := exec.CommandContext(r.ctx, filepath.Join(bin, "psql"), "--no-psqlrc", "--command", statement,
			"postgres://shop@"+net.JoinHostPort(host, port)+"/postgres")
		if out, err := psql.CombinedOutput(); err != nil {
			r.Fatalf("%s: %v\n%s", statement, err, out)
		}
	}
}
