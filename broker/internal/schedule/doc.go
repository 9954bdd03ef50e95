// Package schedule delivers scheduled records when they are due, while this node is the leader.
package schedule
