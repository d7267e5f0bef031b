%% The TLS stage and its listeners. backlot_dist handles connections between members.
%%
%% Invariant: the application settings match the stage, so a broker that starts later in this VM, or
%% resumes after a pause, opens the same ports.
-module(backlot_tls).
-export([stage/0, file/1, certificates/1, take/1, certificate/0]).

stage() -> persistent_term:get(?MODULE, list_to_atom(os:getenv("DB_TLS"))).
file(Name) -> os:getenv("DB_SECRETS") ++ "/tls/" ++ Name.
certificates(Name) ->
    {ok, Pem} = file:read_file(file(Name)),
    [Der || {'Certificate', Der, _} <- public_key:pem_decode(Pem)].

%% Returns whether anything changed. The files are reloaded at the next handshake.
take(Stage) ->
    Before = {stage(), persistent_term:get(backlot_files, [])},
    Files = [certificates(Name) || Stage =/= 'Disabled', Name <- ["server.pem", "ca.crt"]],
    persistent_term:put(?MODULE, Stage),
    persistent_term:put(backlot_files, Files),
    {Clear, Tls} = {Stage =/= 'Required', Stage =/= 'Disabled'},
    Server = [{certfile, file("server.pem")}, {versions, ['tlsv1.3', 'tlsv1.2']}],
    Web = [{tcp_config, [{port, 15672}]} || Clear] ++
        [{ssl_config, [{port, 15671} | Server]} || Tls],
    ok = application:set_env([
        {rabbit, [{tcp_listeners, [5672 || Clear]}, {ssl_listeners, [5671 || Tls]},
                  {ssl_options, Server}]},
        {rabbitmq_management, Web},
        % Streams replicate over separate connections. The replica chooses the transport.
        {osiris, [{replication_transport, ssl} || backlot_dist:speaks_tls()] ++
                 [{replication_server_ssl_options, backlot_dist:options(server)},
                  {replication_client_ssl_options, backlot_dist:options(client)}]}],
        [{persistent, true}]),
    [application:unset_env(rabbitmq_management, Key, [{persistent, true}])
     || Key <- [tcp_config, ssl_config], not lists:keymember(Key, 1, Web)],
    is_alive() andalso begin ssl:clear_pem_cache(), backlot_dist:refresh() end,
    Moved = is_alive() andalso rabbit:is_running() andalso listen(Clear, Tls),
    Moved orelse Before =/= {Stage, Files}.

%% Stopping a listener closes its connections.
listen(Clear, Tls) ->
    Open = [Port || {{acceptor, _, Port}, _} <- ranch_server:get_listener_sups()],
    Wrong = [{Port, IsWanted}
             || {Port, IsWanted} <- [{5671, Tls}, {5672, Clear}, {15671, Tls}, {15672, Clear}],
                lists:member(Port, Open) =/= IsWanted],
    [ok = case Change of
         {5671, true} ->
             rabbit_networking:start_ssl_listener(5671, rabbit_networking:ensure_ssl(), 10);
         {5672, true} -> rabbit_networking:start_tcp_listener(5672, 10);
         {Port, false} when Port < 15671 -> rabbit_networking:stop_tcp_listener(Port);
         _ -> rabbit_mgmt_app:reset_dispatcher([])
     end || Change <- Wrong],
    Wrong =/= [].

%% The served certificate's fingerprint. A node that has not joined has no listener; use the file.
certificate() ->
    Der = case backlot:is_member() andalso
               ssl:connect({127, 0, 0, 1}, 5671, [{verify, verify_none}], 10000) of
        false -> hd(certificates("server.pem"));
        {ok, Socket} -> {ok, Served} = ssl:peercert(Socket), ssl:close(Socket), Served;
        {error, _} -> backlot:later("RabbitMQ is not accepting TLS connections on port 5671")
    end,
    string:lowercase(binary:encode_hex(crypto:hash(sha256, Der))).
