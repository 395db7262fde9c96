// Package layout knows where a server keeps its files, by its variables, and
// refuses a layout that could not be exchanged for a copy's. What is wrong with the
// datadir's own place, or with a tablespace's path, is refused in healing/node/datadir and healing/node/swap.
package layout
