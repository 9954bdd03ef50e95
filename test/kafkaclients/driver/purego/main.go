// Purego is the driver for the clients that need no C compiler. Its first argument names the library.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

func main() {
	libraries := map[string]map[string]func(driver.Job) error{
		"franz-go": {driver.Produce: franzProduce, driver.Consume: franzConsume, driver.Join: franzJoin,
			driver.Transact: franzTransact, driver.Transform: franzTransform},
		"sarama": {driver.Produce: saramaProduce, driver.Consume: saramaConsume, driver.Join: saramaJoin,
			driver.Transact: saramaTransact},
		"kafka-go": {driver.Produce: segmentioProduce, driver.Consume: segmentioRead, driver.Join: segmentioRead},
	}
	driver.Run(libraries[os.Args[1]])
}

func tlsConfig(job driver.Job) *tls.Config {
	pair, pairErr := tls.LoadX509KeyPair(job.Cert, job.Key)
	ca, caErr := os.ReadFile(job.CA)
	if err := errors.Join(pairErr, caErr); err != nil {
		panic(err) // the test wrote these files
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots}
}
