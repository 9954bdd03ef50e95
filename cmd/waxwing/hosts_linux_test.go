package main

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

// machines are hosts on one network. Each has its own namespaces for the network, for processes, and for /etc, /usr,
// /run and /var/lib, so nothing changes on the real machine. Host i has the addresses 10.7.0.i and fd07::i, and the
// name ni.example.org at a DNS server on the admin's machine.
type machines struct {
	*commandLine
	admin   *machine
	hosts   []*machine
	dnsDown atomic.Bool // the DNS server drops every query
}

type machine struct {
	*machines
	pid     int    // of the first process in its namespaces
	prelude string // runs before each command
}

// machineScript prepares a machine, and keeps it until its input ends. Its arguments are an empty folder, the program
// and the folder of stand-ins.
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
echo ready
exec cat`

// standIns replace the programs that need a booted system. They follow the package's own description and units;
// TestDebUnderSystemd in deploy/release has the real ones.
var standIns = map[string]string{
	"apt-get": `cd "$PROJECT"
sed -n 's/.*src: \(deploy[^,]*\), dst: \([^,]*\),.*/\1 \2/p' deploy/package/nfpm.yaml | xargs -n 2 install -D -m 644
sh deploy/package/postinstall.sh`,

	"scp": `for to; do :; done
host=${to#root@[}
while [ $# -gt 2 ]; do cp -r "$2" "$MACHINES/${host%]*}${to#*]:}"; shift; done`,

	"systemctl": `test "$1 $2" = "enable --now"
unit=/usr/lib/systemd/system/$(echo "$3" | sed 's/@.*/@/').service
name=$3
value() { sed -n "s/%i/${name#*@}/g; s/^$1=//p" "$unit"; }
user=$(value User) state=/var/lib/$(value StateDirectory)
mkdir -p "$state"
chown -R "$user:" "$state"
cd /
setpriv --reuid "$user" --regid "$user" --clear-groups env $(value Environment) $(value ExecStart) >>/run/log 2>&1 &
echo $! >/run/pid`,
}

func newMachines(t *testing.T, hosts int) *machines {
	for _, program := range []string{"ip", "nsenter", "setpriv", "useradd", "runuser"} {
		if _, err := exec.LookPath(program); err != nil || os.Geteuid() != 0 {
			t.Skipf("this needs root and %s", program)
		}
	}

	if out, err := exec.Command("unshare", "-nmpf", "grep", "overlay", "/proc/filesystems").CombinedOutput(); err != nil {
		t.Skipf("this needs namespaces and overlayfs: %v %s", err, out)
	}

	s := &machines{commandLine: newCommandLine(t)}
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
		s.hosts = append(s.hosts, m)
		s.admin.sh(fmt.Sprintf("ip link add host%d up master eth0 type veth peer name eth0 netns /proc/%d/ns/net", i, m.pid))
		m.sh("ip link set eth0 up; " + addresses(i))
		for _, name := range []string{"n%d.example.org", "10.7.0.%d", "fd07::%d"} {
			s.check(os.Symlink(fmt.Sprintf("/proc/%d/root", m.pid), s.path("machines/"+fmt.Sprintf(name, i))))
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
	first := exec.Command("sh", "-ec", machineScript, "sh", m.path("layers"), m.program, m.path("stand-ins"))
	first.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWPID}
	first.Stderr = m.t.Output()
	input, err := first.StdinPipe()
	m.check(err)
	output, err := first.StdoutPipe()
	m.check(err)
	m.check(first.Start())
	booted := &machine{machines: m, pid: first.Process.Pid}

	m.t.Cleanup(func() {
		if m.t.Failed() {
			m.t.Logf("the log of a machine:\n%s", booted.file("/run/log"))
		}
		input.Close() // all its processes end with the first
		first.Wait()
	})

	_, err = bufio.NewReader(output).ReadString('\n')
	m.check(err)
	return booted
}

// serveDNS answers queries for the IPv4 address of ni.example.org, and knows no other record.
func (m *machines) serveDNS() {
	space, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", m.admin.pid))
	m.check(err)
	defer space.Close()

	var conn net.PacketConn
	var work sync.WaitGroup
	work.Go(func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		if err = unix.Setns(int(space.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = net.ListenPacket("udp4", ":53")
		}
	})

	work.Wait()
	m.check(err)
	m.t.Cleanup(work.Wait)
	m.t.Cleanup(func() { conn.Close() })
	work.Go(func() {
		query := make([]byte, 512)
		for _, from, err := conn.ReadFrom(query); err == nil; _, from, err = conn.ReadFrom(query) {
			question := string(query[12 : 12+strings.IndexByte(string(query[12:]), 0)+5])
			count, record := "\x00", ""
			if strings.HasSuffix(question, "\x07example\x03org\x00\x00\x01\x00\x01") {
				count, record = "\x01", "\xc0\x0c\x00\x01\x00\x01\x00\x00\x00\x00\x00\x04\x0a\x07\x00"+string(question[2]-'0')
			}
			if !m.dnsDown.Load() {
				conn.WriteTo([]byte(string(query[:2])+"\x81\x80\x00\x01\x00"+count+"\x00\x00\x00\x00"+question+record), from)
			}
		}
	})
}

// try runs a script in the test's folder, and returns its standard output.
func (m *machine) try(script string) (string, error) {
	project, _ := filepath.Abs("../..")
	c := m.command("nsenter", "-t", fmt.Sprint(m.pid), "-n", "-m", "-p", "sh", "-ec",
		`umask 022; cd "$MACHINES/.."; unset WAXWING_CONFIG_DIR TMPDIR; `+m.prelude+script)
	c.Env = append(c.Env, "PROJECT="+project, "MACHINES="+m.path("machines"), "HOME=/run",
		"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
	var stderr strings.Builder
	c.Stderr, c.WaitDelay = &stderr, time.Minute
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
