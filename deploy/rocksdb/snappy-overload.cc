// conda-forge's RocksDB 11.8.1 calls this overload of Snappy 1.2.2. The Snappy that librocksdb-sys 0.19 compiles has a
// default argument in its place, so the symbol is missing from a static link. deploy/prepare.sh adds this to the
// library. tests/findings/conda-rocksdb-needs-another-snappy.sh shows the problem.
#include <cstddef>

namespace snappy {
class Source;
class Sink;
struct CompressionOptions {
    int level = 1;
};
std::size_t Compress(Source* source, Sink* sink, CompressionOptions options);
std::size_t Compress(Source* source, Sink* sink) { return Compress(source, sink, CompressionOptions{}); }
}  // namespace snappy
