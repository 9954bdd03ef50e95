// Package delivery tests that a consumer group delivers every job, or counts why it did not. The tests run three nodes
// in virtual time, with the workers on a follower.
package delivery
