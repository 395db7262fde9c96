// Package rows groups the packages that work on a server's rows and transactions without replacing its
// datadir. It has no code of its own.
//
//	compare     compares tables with the primary by checksum
//	scan        runs that comparison in the background
//	repair      restores individual rows from the primary
//	schemadiff  compares schemas with the primary
//	archive     saves errant transactions and local objects
//	dataless    handles errant transactions that change no data
//
// They may import each other, healing/node, watchdog and config.
package rows
