// Package container is the first process of a container in which a mysqld runs with its
// sidecar: it makes their configuration of the environment, decides with the other nodes
// whose data a new volume gets, and keeps both running until the container is stopped.
//
// It restarts mysqld by healing/node/service, as `resilver supervise` does anywhere, and runs
// the sidecar as a process of its own. What is wrong with a replica, and what is done
// about it, is the sidecar's.
package container
