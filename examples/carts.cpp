// Shopping carts on three nodes, in C++: an RPC service, messages with a nested list, a conditional put that is repeated
// after a conflict, a scan by prefix: c++ -std=c++23 carts.cpp $(pkg-config --cflags --libs datacake)
#include <datacake/datacake.h>

#include <cstdio>
#include <future>
#include <memory>
#include <stdexcept>
#include <string>
#include <vector>

#define LINE_FIELDS(F, T) F(T, STRING, article, _) F(T, U32, count, 1)
CAKE_VIEW(line, LINE_FIELDS)
#define CART_FIELDS(F, T) F(T, STRING, owner, _) F(T, MESSAGES, lines, line)
CAKE_VIEW(cart, CART_FIELDS)

static void check(int err, const char *what)
{
    if (err != 0)
        throw std::runtime_error(std::string(what) + ": " + cake_strerror(err));
}

using Doc = std::unique_ptr<cake_doc_t, decltype(&cake_doc_free)>;

// Adds articles to the cart that is encoded in bytes, and encodes it again.
static std::string add_to(const std::string &owner, cake_slice_t bytes, const char *article, uint32_t count)
{
    cart_view_t before = {cake_view_empty};
    if (bytes.len > 0)
        check(cart_view_init(&before, bytes.data, bytes.len), "stored cart");
    std::vector<line_t> lines;
    bool is_there = false;
    for (size_t i = 0; i < cart_lines_count(before); i++) {
        line_view_t line = cart_lines_at(before, i);
        bool is_it = std::string(article) == line_article(line);
        lines.push_back({line_article(line), line_count(line) + (is_it ? count : 0)});
        is_there = is_there || is_it;
    }
    if (!is_there)
        lines.push_back({article, count});
    const cart_t after = {owner.c_str(), lines.data(), lines.size()};
    void *data;
    size_t len;
    check(cart_encode(&after, 0, nullptr, &data, &len), "encode");
    std::string encoded(static_cast<char *>(data), len);
    cake_view_free(nullptr, data);
    return encoded;
}

class Shop
{
  public:
    Shop(uint16_t id, const char *seed)
    {
        static const cake_rpc_method_t methods[] = {{"add", handle_add, CAKE_RPC_BLOCKING}};
        const cake_rpc_service_t service = {"carts", methods, 1, this, nullptr};
        cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
        cake_store_options_t options = CAKE_STORE_OPTIONS_INIT;
        cake_storage_t *storage;
        options.timeout_ms = 60000; // how long a write may wait for its level
        config.node_id = id;
        config.listen_addr = "127.0.0.1:0";
        config.seeds = &seed;
        config.seed_count = seed != nullptr;
        check(cake_node_start(&config, &node), "node");
        check(cake_memory_open(&storage), "storage");
        check(cake_store_open(node, storage, &options, &store), "store");
        check(cake_node_add_service(node, &service), "service");
    }
    ~Shop()
    {
        cake_node_stop(node);
    }
    Shop(const Shop &) = delete;
    Shop &operator=(const Shop &) = delete;

    void add(const std::string &owner, const char *article, uint32_t count)
    {
        const cake_key_t key = cake_key_str(owner.c_str());
        int err;
        do {
            cake_doc_t *found;
            err = cake_store_get(store, "carts", key, &found);
            Doc doc(found, cake_doc_free);
            if (err != 0 && err != CAKE_ENOTFOUND)
                break;
            const std::string cart = add_to(owner, cake_doc_value(found), article, count);
            err = cake_store_put_if(store, "carts", key, cart.data(), cart.size(), cake_doc_timestamp(found), CAKE_ALL);
        } while (err == CAKE_ECONFLICT);
        check(err, "add");
    }

    cake_node_t *node = nullptr;
    cake_store_t *store = nullptr;

  private:
    // Runs on a worker thread, so it may wait. No exception may leave a function that C calls.
    static void handle_add(cake_rpc_call_t *call, void *shop)
    {
        try {
            cart_view_t cart;
            check(cart_view_init(&cart, cake_rpc_body(call).data, cake_rpc_body(call).len), "request");
            for (size_t i = 0; i < cart_lines_count(cart); i++)
                static_cast<Shop *>(shop)->add(cart_owner(cart), line_article(cart_lines_at(cart, i)),
                                               line_count(cart_lines_at(cart, i)));
            cake_rpc_reply(call, nullptr, 0);
        } catch (const std::exception &error) {
            cake_rpc_fail(call, CAKE_EINTERNAL, error.what());
        }
    }
};

// A customer of node `from` buys something. All carts are changed by the service of node 1, so that one node decides the
// order.
static void buy(const Shop &from, const std::string &owner, const char *article)
{
    cake_channel_t *channel;
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    options.timeout_ms = 60000;
    const std::string request = add_to(owner, {}, article, 1);
    check(cake_node_channel(from.node, 1, &channel), "channel");
    check(cake_channel_call(channel, "/carts/add", request.data(), request.size(), &options, nullptr), "buy");
}

static int show(void *sum, const cake_doc_t *doc)
{
    cart_view_t cart; // without fields after an error
    int err = cart_view_init(&cart, cake_doc_value(doc).data, cake_doc_value(doc).len);
    for (size_t i = 0; i < cart_lines_count(cart); i++) {
        line_view_t line = cart_lines_at(cart, i);
        std::printf("%s: %u %s\n", cart_owner(cart), line_count(line), line_article(line));
        *static_cast<uint32_t *>(sum) += line_count(line);
    }
    return err;
}

int main()
{
    const uint16_t ids[] = {1, 2, 3};
    uint32_t sum = 0;
    try {
        Shop one(1, nullptr), two(2, cake_node_address(one.node)), three(3, cake_node_address(one.node));
        for (const Shop *shop : {&one, &two, &three})
            check(cake_store_wait_for(shop->store, ids, 3, 60000), "wait");
        std::vector<std::future<void>> customers;
        for (const Shop *shop : {&one, &two, &three})
            customers.push_back(std::async(std::launch::async, [shop] {
                for (int i = 0; i < 10; i++)
                    buy(*shop, "user/ada", i % 2 == 0 ? "apples" : "pears");
            }));
        for (std::future<void> &customer : customers)
            customer.get();
        cake_scan_t range = {};
        range.prefix = cake_slice_str("user/");
        check(cake_store_scan(three.store, "carts", &range, show, &sum), "scan");
    } catch (const std::exception &error) {
        std::fprintf(stderr, "carts: %s\n", error.what());
        return 1;
    }
    return sum == 30 ? 0 : 1;
}
