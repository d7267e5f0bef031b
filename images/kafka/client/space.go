package main

// restoreSpace is the output of the same name in the image standard.
type restoreSpace struct {
	Unreplicated int64 `json:"unreplicatedBytes"`
	Replicated   int64 `json:"replicatedBytes"`
}

type partitionSize struct {
	partitionKey
	Factor int
	Bytes  int64
}

// sizes returns the disk space of one restored replica of each partition, including its padding.
func (i *index) sizes(budget paddingBudget) (sizes []partitionSize) {
	factors, padding := map[string]int{}, i.padding(budget)
	for _, topic := range i.Topics {
		factors[topic.Name] = topic.Factor
	}
	for _, it := range i.Partitions {
		bytes := it.Bytes + padding[it.partitionKey]*paddingRecordBytes
		sizes = append(sizes, partitionSize{it.partitionKey, factors[it.Topic], bytes})
	}
	return sizes
}

func (i *index) estimateSpace(budget paddingBudget) (space restoreSpace) {
	for _, partition := range i.sizes(budget) {
		space.Unreplicated += partition.Bytes
		space.Replicated += partition.Bytes * int64(partition.Factor)
	}
	return space
}
