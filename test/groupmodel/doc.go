// Package groupmodel checks consumer groups against a model. It has only tests.
//
// A seed starts three real nodes in virtual time, and draws a few scenarios that share them. A scenario is one topic
// with its groups and their members. The seed then plays rounds. A round draws some actions, ends all faults, and waits
// until the broker agrees with the model. Meanwhile the test only reads, so that nothing else wakes the broker.
//
//	model_test.go     what is promised to a group; it imports nothing of the broker
//	check_test.go     compares what the broker shows with the model
//	world_test.go     the cluster, its faults, and the rounds
//	scenario_test.go  the settings that are drawn
//	actions_test.go   the table of actions, and those of operators and tenants
//	publish_test.go   publishers
//	member_test.go    what members do with a job; native_test.go and https_test.go have their protocols
//	kafka_test.go     a Kafka group; kafkaconsumer_test.go has a member of the consumer protocol, and
//	                  kafkaowners_test.go the actions of such members and what is promised to them
//	restore_test.go   the removal and the restore of a topic, which brings back all that it had
//	order_test.go     scheduled and restored records wait for plain ones with their key, and the reverse
//	deletion_test.go  a queue deletes a job only after a worker got it, or because somebody chose that
//	finished_test.go  a new or reset group gets no job that all groups of its queue have finished
//	limits_test.go    a full queue refuses and deletes nothing; finished jobs fill neither its limits nor its quota
//	counts_test.go    zero means none, and no stranger hides or holds a job
//	expiry_test.go    a TTL limits only the wait for the first start; it has a cluster of its own
//	parking_test.go   a group that can park no more jobs; it has a cluster and a model of its own
//	ranks_test.go     higher ranks go first; likewise
//	pairs_test.go     each pair of features, without faults or a seed; it shares no code with the model
//
// To add an action, write a method of scenario and give it a row in the table. Tell the model what may happen before
// sending a request, and what has happened after the answer.
//
// A seed fixes the draws, but not the order in which goroutines run. If a failure does not return at once, repeat it:
//
//	go test ./test/groupmodel -first-seed 17 -seeds 1 -count 20
//
// This package is not part of the stable API, and may change in any release.
package groupmodel
