// Package recovery decides what a crash that may have lost rows means for a node and its replicas:
// whose data is authoritative, which row comparison is needed, and when the data counts as verified.
//
// Its functions are pure and change no server. Package mysqld detects the crash, package scan compares
// and repairs rows, and package role keeps a restarted primary read-only. Of these it imports only
// mysqld. Start reading at [UpdateCrash].
package recovery
