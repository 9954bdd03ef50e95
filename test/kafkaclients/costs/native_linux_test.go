package costs

import "github.com/waxwing-mq/waxwing/client"

// nativeFrontEnd is a Go worker whose jobs take no time. The broker leases it whole batches, unlike the workers in the
// programs of test/clients, which wait for a command after each job.
func nativeFrontEnd(s *site) frontEnd {
	return frontEnd{name: "go-iterator", cpuTime: s.ownTime, operations: map[string]operation{
		"consume":               consumeAtOnce,
		"consume-small-batches": consumeAtOnce,
	}}
}

func consumeAtOnce(s *site, name string, items int) {
	consumer, err := s.native.OpenConsumer(s.b.Context(), name, client.ConsumeOptions{})
	s.must(err)

	for range items {
		job, err := consumer.Next(s.b.Context())
		if err != nil {
			s.b.Fatal(err)
		}
		job.Ack()
	}
	s.must(consumer.Close())
}
