package e2e

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// machines are hosts on one network. Each has its own namespaces for the network, for processes, and for /etc, /usr,
// /run and /var/lib, so nothing changes on the real machine. Host i has the addresses 10.7.0.i and fd07::i, and the
// name ni.example.org at a DNS server on the admin's machine.
type machines struct {
	*commandLine
	admin   *machine
	hosts   []*machine
	dnsDown atomic.Bool // the DNS server drops every query
	names   sync.Map    // the records of the DNS server: a []netip.Addr for each name
}

type machine struct {
	*machines
	name    string // in DNS; the admin's machine has none
	pid     int    // of the first process in its namespaces
	prelude string // runs before each command
}

// machineScript prepares a machine, and keeps it until its input ends. Its arguments are an empty folder, the program
// and the folder of stand-ins. It prints its ID as the test sees it, because /proc stays that of the real machine.
const machineScript = `umask 022 # a command that another test runs in this process may have changed it
mount --make-rprivate /
mount -t tmpfs tmpfs "$1"
for dir in etc usr; do
  mkdir "$1/$dir" "$1/$dir.work"
  mount -t overlay overlay -o "lowerdir=/$dir,upperdir=$1/$dir,workdir=$1/$dir.work" /$dir
done
mount -t tmpfs -o mode=755 tmpfs /var/lib
mount -t tmpfs -o mode=755 tmpfs /run
rm -f /etc/resolv.conf /etc/hosts /usr/local/bin/waxwing
echo nameserver 10.7.0.250 >/etc/resolv.conf
echo 127.0.0.1 localhost >/etc/hosts
echo hosts: files dns >/etc/nsswitch.conf
install "$3"/* /usr/local/bin
install "$2" /usr/local/bin/waxwing
ip link set lo up
touch /run/environment /run/log
read -r pid rest </proc/self/stat
echo "$pid"
exec cat`

// standIns replace the programs that need a booted system. They follow the package's own description and units;
// TestDebUnderSystemd in deploy/release has the real ones.
var standIns = map[string]string{
	"apt-get": `cd "$PROJECT"
sed -n 's/.*src: \(deploy[^,]*\), dst: \([^,]*\),.*/\1 \2/p' deploy/package/nfpm.yaml | xargs -n 2 install -D -m 644
sh deploy/package/postinstall.sh`,

	"scp": `if [ "$1" = -r ]; then recursive=-r; shift; fi
for file; do
  shift
  case $file in root@*)
    host=$(echo "${file%:*}" | tr -d '[]')
    file=$MACHINES/${host#root@}/root${file##*:}
  esac
  set -- "$@" "$file"
done
exec cp $recursive "$@"`,

	"ssh": `if [ "$1" = -t ]; then shift; fi
spaces=$MACHINES/${1#root@}/ns
shift
unset WAXWING_CONFIG_DIR WAXWING_SERVER $(sed 's/^export //; s/=.*//' /run/environment)
exec nsenter --net="$spaces/net" --mount="$spaces/mnt" --pid="$spaces/pid" sh -c "cd; . /run/environment; $*"`,

	// A unit runs while its lock is held. Unlike systemd, this does not restart a unit that has failed.
	"journalctl": "cat /run/log",
	"systemctl": `for name; do :; done
unit=/usr/lib/systemd/system/$(echo "$name" | sed 's/@.*/@/').service
test -f "$unit" || unit=/etc/systemd/system/$name.service
test -f "$unit"
value() { sed -n "s/%i/${name#*@}/g; s/^$1=//p" "$unit"; }
active() { ! flock -n "/run/$name.lock" true; }
start() {
  exec 9>"/run/$name.lock"
  flock -w 3 9 || return 0 # a process that was just killed needs a moment to end
  user=$(value User) state=/var/lib/$(value StateDirectory)
  mkdir -p "$state"
  if [ "$(stat -c %U "$state")" != "$user" ]; then chown -R "$user:" "$state"; fi
  chmod "$(value StateDirectoryMode)" "$state"
  rm -f "/run/$name.exit"
  cd /
  {
    setpriv --reuid "$user" --regid "$user" --clear-groups env $(value Environment) $(value ExecStart) >&2 9>&- &
    echo $!
    exec >&2
    wait $! && code=0 || code=$?
    echo $code >"/run/$name.exit"
  } 2>>/run/log &
}
stop() {
  if active; then kill -"$1" "$(cat "/run/$name.pid")" || true; fi
  flock "/run/$name.lock" true
}
words=$*
case ${words%"$name"} in
  "start "|"enable --now ") pid=$(start) ;;
  "stop "|"disable --now ") stop TERM ;;
  "restart ") stop TERM; pid=$(start) ;;
  "kill -s KILL ") stop KILL ;;
  "reload ") active; kill -HUP "$(cat "/run/$name.pid")" ;;
  "is-active ") active ;;
  *) echo "the stand-in does not know: systemctl $*" >&2; exit 1 ;;
esac
if [ -n "$pid" ]; then echo "$pid" | tee /run/pid >"/run/$name.pid"; fi`,
}

func newMachines(t *testing.T, hosts int) *machines {
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return newMachinesOf(t, hosts, program)
}

// newMachinesOf returns machines on which a binary is installed as waxwing.
func newMachinesOf(t *testing.T, hosts int, binary string) *machines {
	for _, program := range []string{"flock", "ip", "nsenter", "setpriv", "useradd", "runuser"} {
		if _, err := exec.LookPath(program); err != nil || os.Geteuid() != 0 {
			t.Skipf("this needs root and %s", program)
		}
	}

	if out, err := exec.Command("unshare", "-nmpf", "grep", "overlay", "/proc/filesystems").CombinedOutput(); err != nil {
		t.Skipf("this needs namespaces and overlayfs: %v %s", err, out)
	}

	s := &machines{commandLine: newCommandLine(t)}
	s.program = binary
	for _, dir := range []string{"stand-ins", "machines", "layers"} {
		s.check(os.Mkdir(s.path(dir), 0o700))
	}

	for name, script := range standIns {
		s.check(os.WriteFile(s.path("stand-ins/"+name), []byte("#!/bin/sh -e\n"+script+"\n"), 0o700))
	}

	s.admin = s.boot()
	s.admin.sh("ip link add eth0 up type bridge; " + addresses(250))
	s.serveDNS()
	for i := 1; i <= hosts; i++ {
		m := s.boot()
		m.name = fmt.Sprintf("n%d.example.org", i)
		s.names.Store(m.name, []netip.Addr{netip.AddrFrom4([4]byte{10, 7, 0, byte(i)})})
		s.hosts = append(s.hosts, m)

		s.admin.sh(fmt.Sprintf("ip link add host%d up master eth0 type veth peer name eth0 netns /proc/%d/ns/net", i, m.pid))
		m.sh("ip link set eth0 up; " + addresses(i))
		for _, name := range []string{"n%d.example.org", "10.7.0.%d", "fd07::%d"} {
			s.check(os.Symlink(fmt.Sprintf("/proc/%d", m.pid), s.path("machines/"+fmt.Sprintf(name, i))))
		}
	}

	return s
}

// addresses returns the commands that give a machine the addresses with a number, in place of its own.
func addresses(i int) string {
	return fmt.Sprintf("ip addr flush dev eth0 scope global; ip addr add 10.7.0.%d/24 dev eth0; "+
		"ip addr add fd07::%[1]d/64 dev eth0 nodad", i)
}

func (m *machines) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machines) boot() *machine {
	words := []string{"unshare", "-nmpf", "sh", "-ec", machineScript, "sh", m.path("layers"), m.program,
		m.path("stand-ins")}
	if m.admin != nil {
		// The stand-in for ssh can enter only those namespaces of processes that lie inside the admin's.
		words = append([]string{"nsenter", "-t", fmt.Sprint(m.admin.pid), "-p"}, words...)
	}

	first := exec.Command(words[0], words[1:]...)
	first.Stderr = m.t.Output()
	input, err := first.StdinPipe()
	m.check(err)
	output, err := first.StdoutPipe()
	m.check(err)
	m.check(first.Start())
	booted := &machine{machines: m}

	m.t.Cleanup(func() {
		if m.t.Failed() {
			m.t.Logf("the log of the machine %s:\n%s", booted.name, booted.file("/run/log"))
		}
		input.Close() // all its processes end with the first
		first.Wait()
	})

	_, err = fmt.Fscanln(output, &booted.pid)
	m.check(err)
	return booted
}

// point makes a name resolve to some hosts, in place of those that it had.
func (m *machines) point(name string, hosts ...*machine) {
	var list []netip.Addr
	for _, host := range hosts {
		list = append(list, m.resolve(host.name)...)
	}
	m.names.Store(name, list)
}

func (m *machines) resolve(name string) []netip.Addr {
	record, _ := m.names.Load(name)
	list, _ := record.([]netip.Addr)
	return list
}

// inNetwork runs a function whose new sockets belong to the admin's machine.
func (m *machines) inNetwork(open func() error) error {
	space, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", m.admin.pid))
	if err != nil {
		return err
	}
	defer space.Close()

	// The thread must return instead of ending: that would kill the brokers which other tests have started from it,
	// because Linux sends the signal for a parent's death when the parent's thread ends.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer home.Close()

	if err := unix.Setns(int(space.Fd()), unix.CLONE_NEWNET); err != nil {
		return err
	}
	defer func() {
		if err := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); err != nil {
			panic(fmt.Sprint("a thread cannot return to the test's network: ", err))
		}
	}()

	return open()
}

// dialContext connects the test's process to a host with a DNS name, as if it ran on the admin's machine.
func (m *machines) dialContext(ctx context.Context, network, address string) (conn net.Conn, err error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}

	err = &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	for _, ip := range m.resolve(host) {
		err = m.inNetwork(func() (err error) {
			conn, err = new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(ip.String(), port))
			return err
		})
		if err == nil {
			break
		}
	}
	return conn, err
}

// serveDNS answers queries for the IPv4 addresses of the names, and knows no other record.
func (m *machines) serveDNS() {
	var conn net.PacketConn
	m.check(m.inNetwork(func() (err error) {
		conn, err = net.ListenPacket("udp4", ":53")
		return err
	}))

	var work sync.WaitGroup
	m.t.Cleanup(work.Wait)
	m.t.Cleanup(func() { conn.Close() })
	work.Go(func() {
		query := make([]byte, 512)
		for _, from, err := conn.ReadFrom(query); err == nil; _, from, err = conn.ReadFrom(query) {
			if !m.dnsDown.Load() {
				conn.WriteTo(m.answerDNS(query), from)
			}
		}
	})
}

// answerDNS returns the response to a query with one question. RFC 1035, section 4.1, has the format.
func (m *machines) answerDNS(query []byte) []byte {
	const headerBytes = 12
	const typeA = "\x00\x01\x00\x01" // with the class IN

	var labels []string
	end := headerBytes
	for ; query[end] != 0; end += 1 + int(query[end]) {
		labels = append(labels, string(query[end+1:][:query[end]]))
	}
	question := string(query[headerBytes : end+1+len(typeA)])

	var found []netip.Addr
	if strings.HasSuffix(question, typeA) {
		found = m.resolve(strings.ToLower(strings.Join(labels, ".")))
	}

	answer := append([]byte{query[0], query[1], 0x81, 0x80, 0, 1, 0, byte(len(found)), 0, 0, 0, 0}, question...)
	for _, ip := range found {
		answer = append(answer, "\xc0\x0c"+typeA+"\x00\x00\x00\x00\x00\x04"...)
		answer = append(answer, ip.AsSlice()...)
	}
	return answer
}

// cmd prepares a script that runs in the test's folder.
func (m *machine) cmd(script string) *exec.Cmd {
	project, _ := filepath.Abs("../..")
	c := m.command("nsenter", "-t", fmt.Sprint(m.pid), "-n", "-m", "-p", "sh", "-ec",
		`umask 022; cd "$MACHINES/.."; unset WAXWING_CONFIG_DIR TMPDIR; . /run/environment; `+m.prelude+script)
	c.Env = append(c.Env, "PROJECT="+project, "MACHINES="+m.path("machines"), "HOME=/run",
		"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
	c.WaitDelay = time.Minute
	return c
}

// try runs a script, and returns its standard output.
func (m *machine) try(script string) (string, error) {
	var stderr strings.Builder
	c := m.cmd(script)
	c.Stderr = &stderr
	out, err := c.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", script, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (m *machine) sh(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	m.check(err)
	return out
}

// await repeats a script until it succeeds.
func (m *machine) await(script string) string {
	m.t.Helper()
	var out string
	poll.Until(m.t, script, 250*time.Millisecond, 3*time.Minute, func() (err error) {
		out, err = m.try(script)
		return err
	})
	return out
}

// file returns the content of a file, or nothing.
func (m *machine) file(name string) []byte {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/root%s", m.pid, name))
	return text
}

// setenv sets a variable for all programs that start on the machine from now on.
func (m *machine) setenv(name, value string) {
	m.t.Helper()
	m.sh(fmt.Sprintf(`echo "export %s='%s'" >>/run/environment`, name, value))
}

// kill kills the broker like kill -9, and waits for its end.
func (m *machine) kill() {
	m.t.Helper()
	m.sh("systemctl kill -s KILL waxwing")
}

// exitCode waits until the broker has ended.
func (m *machine) exitCode() int {
	m.t.Helper()
	code, err := strconv.Atoi(m.await("grep . /run/waxwing.exit"))
	m.check(err)
	return code
}

// awaitLog waits until a unit of the machine has logged a text, now or earlier.
func (m *machine) awaitLog(text string) {
	m.t.Helper()
	poll.Until(m.t, m.name+" to log "+text, 100*time.Millisecond, 3*time.Minute, poll.True(func() bool {
		return strings.Contains(string(m.file("/run/log")), text)
	}))
}

func TestEnteringANetworkEndsNoThread(t *testing.T) {
	suite.Need(t, suite.Full, "needs network namespaces")
	m := newMachines(t, 1)

	var threads []int
	for range 100 {
		err := m.inNetwork(func() error {
			threads = append(threads, unix.Gettid())
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	entered, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", m.admin.pid))
	for _, thread := range threads {
		network, err := os.Readlink(fmt.Sprintf("/proc/self/task/%d/ns/net", thread))
		if err != nil || network == entered {
			t.Fatalf("thread %d has ended, or has not returned from %s: %v", thread, entered, err)
		}
	}
}
