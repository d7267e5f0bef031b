// etcd keeps thousands of Raft's entries in memory, whatever their size. A mirror's are whole
// pages, and would be all of a first copy: there they are bounded by bytes, too.

package etcdserver

const raftBytes = 8 << 20

var bytesSinceSnapshot int // Only for the routine that applies entries.

func isTrimDue() bool { return fenced.Load() && bytesSinceSnapshot > raftBytes }

// trimTo is the index up to which entries go after a snapshot. The rest is for slow followers.
func (s *EtcdServer) trimTo(usual, snapshot uint64) uint64 {
	for index, size := snapshot, 0; index > usual && fenced.Load(); index-- {
		entries, err := s.r.raftStorage.Entries(index, index+1, raftBytes)
		if err != nil {
			break
		}
		if size += len(entries[0].Data); size > raftBytes {
			return index
		}
	}
	return usual
}
