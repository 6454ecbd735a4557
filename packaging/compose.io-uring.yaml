# The nodes on io_uring: docker compose -f compose.yaml -f compose.io-uring.yaml up --build --wait
x-io-uring: &io-uring
  security_opt:
    # The engines' default profiles block io_uring.
    - seccomp=./seccomp.json
  ulimits:
    # io_uring's rings count as locked memory, of all containers with the same user together.
    memlock: -1
  environment:
    KAFKA_RINGMAIN_IO_BACKEND: io_uring

services:
  ringmain-1: *io-uring
  ringmain-2: *io-uring
  ringmain-3: *io-uring
