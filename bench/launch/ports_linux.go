package launch

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"
)

// Ports reserves TCP ports for children whose addresses must be known before they start. The zero value is ready to
// use, by one goroutine.
type Ports struct {
	reserved []*os.File // sockets
}

// Reserve finds a free port of host and reserves it until Close. A child may listen on it, end, and listen again;
// without a listener, connections are refused.
//
// It binds a socket that never listens. Linux does not choose such a port for anybody else, but a child can listen on
// it by name: both sockets have SO_REUSEADDR, which Go sets for every listener.
func (p *Ports) Reserve(host string) (address string, err error) {
	a, err := net.ResolveTCPAddr("tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		return "", fmt.Errorf("reserve a port: %w", err)
	}

	fd, err := bind(a.AddrPort().Addr().Unmap())
	if err != nil {
		return "", fmt.Errorf("reserve a port of %s: %w", host, err)
	}

	p.reserved = append(p.reserved, os.NewFile(uintptr(fd), "port"))
	bound, err := syscall.Getsockname(fd)
	if err != nil {
		return "", os.NewSyscallError("getsockname", err)
	}

	switch b := bound.(type) {
	case *syscall.SockaddrInet4:
		a.Port = b.Port
	case *syscall.SockaddrInet6:
		a.Port = b.Port
	}
	return a.String(), nil
}

// Close releases the ports. Children that listen on them continue.
func (p *Ports) Close() {
	for _, f := range p.reserved {
		f.Close()
	}
	p.reserved = nil
}

// bind binds a socket to any free port.
func bind(ip netip.Addr) (fd int, err error) {
	family, to := syscall.AF_INET6, syscall.Sockaddr(&syscall.SockaddrInet6{Addr: ip.As16()})
	if ip.Is4() {
		family, to = syscall.AF_INET, &syscall.SockaddrInet4{Addr: ip.As4()}
	}

	if fd, err = syscall.Socket(family, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0); err != nil {
		return -1, os.NewSyscallError("socket", err)
	}
	if err = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err == nil {
		err = syscall.Bind(fd, to)
	}
	if err != nil {
		syscall.Close(fd)
		return -1, os.NewSyscallError("bind", err)
	}
	return fd, nil
}
