// Loaded before the C library, this makes a process connect to 127.0.0.1 from the address 127.0.0.0 + its process ID.
// Linux has at most 2^22 process IDs, so they all fit into the loopback network.
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

int connect(int socket, const struct sockaddr *address, socklen_t length) {
    const struct sockaddr_in *to = (const struct sockaddr_in *)address;
    if (to->sin_family == AF_INET && to->sin_addr.s_addr == htonl(INADDR_LOOPBACK)) {
        struct sockaddr_in from = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(IN_LOOPBACKNET << 24 | getpid())};
        // This fails for a socket that is bound already, which then keeps its address.
        bind(socket, (struct sockaddr *)&from, sizeof from);
    }
    return (int)syscall(SYS_connect, socket, address, length);
}
