%% Erlang distribution (-proto_dist backlot) with TLS and plaintext on one port. The first byte
%% selects which of Erlang's two distribution modules handles a connection.
%%
%% Invariant: in the Required stage, only local verbs (127.0.0.1) connect without TLS. Replacing a
%% connection would cause a partition, so a member's outbound protocol changes only at startup.
-module(backlot_dist).
-export([childspecs/0, listen/2, accept/1, accept_connection/5, setup/5, close/1, select/1,
         address/0, options/1, speaks_tls/0, refresh/0]).

childspecs() -> inet_tls_dist:childspecs().
listen(Name, Host) -> inet_tcp_dist:listen(Name, Host).
close(Socket) -> inet_tcp_dist:close(Socket).
select(Node) -> inet_tcp_dist:select(Node).
address() -> inet_tcp_dist:address().

speaks_tls() -> lists:member(backlot_tls:stage(), ['Preferred', 'Required']).
setup(Node, Type, Self, Names, Time) ->
    Module = case speaks_tls() of true -> inet_tls_dist; false -> inet_tcp_dist end,
    Module:setup(Node, Type, Self, Names, Time).

accept(Listener) ->
    Kernel = self(),
    spawn_opt(fun() -> accept(Listener, Kernel) end, [link, {priority, max}]).
accept(Listener, Kernel) ->
    Socket = case inet_tcp:accept(Listener) of {ok, New} -> New; Error -> exit(Error) end,
    Greeter = spawn(fun() -> receive go -> catch greet(Socket, Kernel) end end),
    inet_tcp:controlling_process(Socket, Greeter) =:= ok orelse inet_tcp:close(Socket),
    Greeter ! go,
    accept(Listener, Kernel).

%% An exception closes the socket.
greet(Socket, Kernel) ->
    ok = inet:setopts(Socket, [{packet, raw}, {nodelay, true}]),
    {ok, First} = gen_tcp:recv(Socket, 2, net_kernel:connecttime()),  % a full length prefix
    ok = gen_tcp:unrecv(Socket, First),
    case First of
        [22, _] ->
            true = backlot_tls:stage() =/= 'Disabled',
            Options = [{erl_dist, true}, {active, false}, {packet, 4} | options(server)],
            {ok, Tls} = ssl:handshake(Socket, Options, net_kernel:connecttime()),
            {sslsocket, _, [_, Sender | _]} = Tls,
            hand_over(Kernel, Sender, fun(Pid) -> ssl:controlling_process(Tls, Pid) end);
        _ ->
            false = is_barred(Socket),
            ok = inet:setopts(Socket, [{packet, 2}]),
            hand_over(Kernel, Socket, fun(Pid) -> inet_tcp:controlling_process(Socket, Pid) end)
    end.
hand_over(Kernel, Link, Give) ->
    Kernel ! {accept, self(), Link, inet, tcp},
    receive {Kernel, controller, Pid} -> ok = Give(Pid), Pid ! {self(), controller}
    after net_kernel:connecttime() -> ok
    end.
accept_connection(Greeter, Link, Self, Allowed, Time) ->
    Module = case is_port(Link) of true -> inet_tcp_dist; false -> inet_tls_dist end,
    Module:accept_connection(Greeter, Link, Self, Allowed, Time).

is_barred(Socket) ->
    backlot_tls:stage() =:= 'Required' andalso case inet:peername(Socket) of
        {ok, {{127, 0, 0, 1}, _}} -> false;
        _ -> true
    end.

%% Also used for stream replication. Both sides present the self-signed `peer.pem`.
options(server) -> [{fail_if_no_peer_cert, true} | options(client)];
options(client) ->
    Pem = backlot_tls:file("peer.pem"),
    [{certfile, Pem}, {keyfile, Pem}, {versions, ['tlsv1.2']}, {reuse_sessions, false},
     {verify, verify_peer}, {verify_fun, {fun verify/3, []}}].
verify(Shown, {bad_cert, selfsigned_peer} = Reason, State) ->
    Known = [public_key:pkix_decode_cert(Der, otp) || Der <- backlot_tls:certificates("ca.crt")],
    case lists:member(Shown, Known) of true -> {valid, State}; false -> {fail, Reason} end;
verify(_, _, _) -> {fail, {bad_cert, unknown_ca}}.

%% Call this after the stage or the files change. ssl:clear_pem_cache skips the distribution cache.
refresh() ->
    gen_server:call(ssl_pem_cache:name(dist), {unconditionally_clear_pem_cache, self()}),
    [erlang:disconnect_node(Node)
     || {Node, Link} <- erlang:system_info(dist_ctrl), is_port(Link), is_barred(Link)].
