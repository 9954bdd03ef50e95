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

func (o *Options) dial(ctx context.Context, address string) (net.Conn, error) {
	if o.Dialer != nil {
		return o.Dialer(ctx, "tcp", address)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// tryAddresses tries the addresses of a server until one accepts, or fails in a way that ends the attempt. A net.Dialer
// would stop at the first one that accepts TCP. The address last is tried last.
func tryAddresses[T any](ctx context.Context, o *Options, server, last string,
	try func(ctx context.Context, address string) (*T, error)) (*T, error) {
	addresses, err := o.addressesOf(ctx, server)
	if err != nil {
		return nil, &ConnectError{Server: server, Err: err}
	}
	if i := slices.Index(addresses, last); i >= 0 {
		addresses = append(slices.Delete(addresses, i, i+1), last)
	}

	var errs []error
	for i, address := range addresses {
		attempt, cancel := share(ctx, len(addresses)-i)
		result, err := try(attempt, address)
		cancel()
		if _, unknown := errors.AsType[*UnknownOutcomeError](err); err == nil || unknown || final(err) {
			return result, err
		}

		errs = append(errs, err)
		if ctx.Err() != nil {
			break
		}
	}

	return nil, joinErrors(errs)
}

// addressesOf returns the addresses of a server in random order. Those of IPv4 come first, because a broken route of
// IPv6 often shows only after a timeout. A Dialer may resolve names elsewhere, so it gets the name.
func (o *Options) addressesOf(ctx context.Context, server string) (list []string, _ error) {
	host, port, _ := net.SplitHostPort(server)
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
