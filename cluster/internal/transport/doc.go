// Package transport is the network of hashicorp/raft: its requests, over links between nodes.
//
// It adds to raft's own transport:
//
//   - a request counts only if it names the node at the other end of its link (inbound.go);
//   - only raft's main loop acts on heartbeats, and slow disks do not delay their answers (heartbeat.go);
//   - a standby neither leads nor deposes a voter, and a deposed leader is silent (inbound.go, outbound.go);
//   - a candidate that lacks committed entries gets no vote, and a node that came back with an older copy of its data
//     folder gets no link (promises.go, vote.go);
//   - the leader knows how far each follower is, and which requests it has answered (progress.go);
//   - a request times out only when it stops making progress (transport.go, heartbeat.go);
//   - a heartbeat that is lost among entries is repeated on another link (hedge.go);
//   - a list of segments is offered again while the follower fetches them (install.go);
//   - an idle leader does not repeat the commit index many times a second (poll.go);
//   - a far follower gets several requests in one round trip (pipeline.go);
//   - followers on which readers wait learn the commit index at once (commitindex.go, commitwatch.go).
package transport
