package client

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
)

func (o *Options) dial(ctx context.Context, a *attempt) (net.Conn, error) {
	if a.isLearned() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, learnedDialTimeout)
		defer cancel()
	}

	if o.Dialer != nil {
		return o.Dialer(ctx, "tcp", a.address)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", a.address)
}

// moveToEnd moves an element to the end of the list, if the list has it.
func moveToEnd(list []string, element string) []string {
	if i := slices.Index(list, element); i >= 0 {
		return append(slices.Delete(list, i, i+1), element)
	}
	return list
}

// addressesOf resolves a server's name, and returns its addresses in random order. IPv4 addresses come first, because a
// broken IPv6 route often shows only after a timeout. A custom Dialer gets the unresolved name, because it may resolve
// names itself, as a proxy does.
func (o *Options) addressesOf(ctx context.Context, server string) (list []string, _ error) {
	host, port, _ := net.SplitHostPort(server) // withDefaults has checked the form
	if _, err := netip.ParseAddr(host); o.Dialer != nil || host == "" || err == nil {
		return []string{server}, nil
	}

	ctx, cancel := context.WithTimeout(ctx, o.DialTimeout)
	defer cancel()

	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	rand.Shuffle(len(ips), func(i, j int) { ips[i], ips[j] = ips[j], ips[i] })
	slices.SortStableFunc(ips, func(a, b netip.Addr) int { return cmp.Compare(a.Unmap().BitLen(), b.Unmap().BitLen()) })
	for _, ip := range ips {
		list = append(list, net.JoinHostPort(ip.Unmap().String(), port))
	}
	return list, err
}

// joinErrors is errors.Join, but returns a single error as it is.
func joinErrors(errs []error) error {
	if len(errs) == 1 {
		return errs[0]
	}
	return errors.Join(errs...)
}
