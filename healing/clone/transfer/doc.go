// Package transfer carries a clone's data from donor to recipient. A tunnel joins two connections, and starts on
// the recipient at a loopback port that only one system user can use. A framed stream carries a backup tool's
// output and detects truncation.
//
// The lease check, the network between nodes and the producer of a stream are all callbacks. It may import only
// healing/{clone,node}, watchdog and config packages.
package transfer
