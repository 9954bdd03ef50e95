package cli

import (
	"net"
	"strconv"
)

// HTTPSAddress returns where a broker with this address for clients usually serves HTTPS: 7422 for 7420. An address
// without a fixed port stays as it is.
func HTTPSAddress(client string) string {
	host, text, _ := net.SplitHostPort(client)
	port, err := strconv.Atoi(text)
	if err != nil || port == 0 {
		return client
	}
	return net.JoinHostPort(host, strconv.Itoa(port+2))
}
