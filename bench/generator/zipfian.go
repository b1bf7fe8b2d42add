package main

import (
	"math"
	"math/rand/v2"
	"slices"
)

// zipfian holds the cumulative weights of the keys, by rank. rand.Zipf requires an exponent above 1.
type zipfian []float64

const (
	// The default of YCSB (Cooper et al., SoCC 2010). The most popular of 100,000 keys gets 8 % of the requests.
	zipfianExponent = 0.99
	// Multiplying by a prime above the number of keys permutes them, so that popular keys are not neighbors on disk.
	scatterPrime = 2654435761
)

func newZipfian(keys int64) zipfian {
	z, sum := make(zipfian, keys), 0.0
	for rank := range z {
		sum += math.Pow(float64(rank+1), -zipfianExponent)
		z[rank] = sum
	}
	return z
}

// Returns a number from 0 to keys-1.
func (z zipfian) next() int64 {
	rank, _ := slices.BinarySearch(z, rand.Float64()*z[len(z)-1])
	return int64(rank) * scatterPrime % int64(len(z))
}
