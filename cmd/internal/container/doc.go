// Package container is the init process of a container that runs mysqld and its sidecar. It builds their
// configuration from the environment, agrees with the other nodes on whose data seeds a new volume, and keeps both
// processes running until the container stops. Start with run.go. An arbiter's container has no mysqld; see arbiter.go.
//
// It restarts mysqld through healing/node/service, like `resilver supervise`. Diagnosing and healing a replica is
// left to the sidecar, which runs as a separate process. It may import any package except resilver-lab's.
package container
